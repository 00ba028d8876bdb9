//! Warns of what a replaced Kafka has left behind: variables of its images, and its files.

use std::path::{Path, PathBuf};

use super::defaults;

/// The beginning of a variable after `KAFKA_`, and our equivalent. The table of topic settings has the others.
const EQUIVALENTS: [(&str, &str); 15] = [
    ("LISTENERS", "PLIMSOLL_KAFKA_LISTEN and PLIMSOLL_KAFKA_LISTENER"),
    ("LISTENER_SECURITY_", "`security=` in PLIMSOLL_KAFKA_LISTENER"),
    ("ADVERTISED_", "PLIMSOLL_KAFKA_ADVERTISE and PLIMSOLL_KAFKA_LISTENER"),
    ("AUTO_CREATE_TOPICS_ENABLE", "PLIMSOLL_AUTO_CREATE_TOPICS"),
    ("CREATE_TOPICS", "PLIMSOLL_CREATE_TOPIC"),
    ("NUM_PARTITIONS", "PLIMSOLL_DEFAULT_PARTITIONS"),
    ("LOG_DIR", "PLIMSOLL_DATA_DIR"),
    ("LOG_RETENTION_HOURS", "PLIMSOLL_DEFAULT_RETENTION"),
    ("LOG_RETENTION_MINUTES", "PLIMSOLL_DEFAULT_RETENTION"),
    ("LOG_ROLL_HOURS", "PLIMSOLL_DEFAULT_SEGMENT_AGE"),
    ("MAX_REQUEST_SIZE", "PLIMSOLL_DEFAULT_BATCH_BYTES_MAX"),
    ("OFFSETS_RETENTION_MINUTES", "PLIMSOLL_OFFSETS_RETENTION"),
    ("LOG4J_", "PLIMSOLL_LOG"),
    ("SSL_", "PLIMSOLL_TLS_CA, PLIMSOLL_TLS_CERT and PLIMSOLL_TLS_KEY"),
    ("SASL_", "`plimsoll user`"),
];

/// Names no value, because some are passwords.
pub(super) fn warn(data_dir: &Path) {
    let mut others = Vec::new();
    for variable in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        // Bitnami's image has the longer prefix.
        let Some(name) = variable.strip_prefix("KAFKA_CFG_").or(variable.strip_prefix("KAFKA_")) else {
            continue;
        };
        match equivalent(name) {
            Some(ours) => tracing::warn!("{variable} has no effect here; use {ours}"),
            // Kubernetes sets these for a service with the name `kafka`.
            None if name.starts_with("PORT") || name.starts_with("SERVICE_") => {}
            None => others.push(variable),
        }
    }
    if !others.is_empty() {
        tracing::warn!("these variables have no effect here, and no equivalent: {}", others.join(" "));
    }
    // Kafka's directory is the volume itself, or a folder in it.
    for dir in entries(data_dir).into_iter().chain([data_dir.to_owned()]) {
        if dir.join("meta.properties").exists() {
            let found = entries(&dir);
            let names = found.iter().filter_map(|path| path.file_name()?.to_str());
            let names: Vec<&str> =
                names.filter(|name| !["controller", "spu", "lost+found"].contains(name)).collect();
            tracing::warn!(
                "{} has files of Kafka, which take room; this server neither reads nor deletes them: {}",
                dir.display(),
                names.join(" ")
            );
        }
    }
}

fn equivalent(name: &str) -> Option<String> {
    let setting_name = name.to_lowercase().replace('_', ".");
    let mut keys = defaults::keys();
    let of_topics = keys.find(|(_, setting)| setting.kafka_default == Some(setting_name.as_str()));
    let listed = EQUIVALENTS.iter().find(|(start, _)| name.starts_with(start));
    of_topics.map(|(key, _)| key.variable()).or(listed.map(|(_, ours)| (*ours).to_owned()))
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
