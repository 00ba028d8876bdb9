//! Translates the topic settings and the ACLs of another cluster, as if a client had sent them. Pure.

use kafka_protocol::messages::create_acls_request::AclCreation;
use plimsoll_proto::topic::KafkaSettings;
use plimsoll_proto::v1::{
    Acl, AlterTopicRequest, CertificateName, CreateTopicRequest, TopicConfig, TopicDefaults, TopicInfo,
};

use crate::binding::{Binding, check_subject};
use crate::settings::Settings;

/// Checks the value of a topic setting.
///
/// # Errors
/// The reason, for people.
pub fn check_setting(name: &str, value: &str) -> Result<(), String> {
    Settings::default().set(name, value).map_err(|refused| refused.message)
}

/// The request for a topic in which these values act. It stores only those that are no defaults here.
///
/// # Errors
/// The reason, for people.
pub fn new_topic(
    partitions: u32,
    values: &KafkaSettings,
    defaults: &TopicDefaults,
) -> Result<CreateTopicRequest, String> {
    let mut settings = Settings::differing_from(defaults, values).map_err(|refused| refused.message)?;
    let config =
        TopicConfig { partitions, ..settings.for_creation(defaults).map_err(|refused| refused.message)? };
    let kafka_settings = settings.new_topic(partitions, 1).map_err(|refused| refused.message)?.kafka_settings;
    Ok(CreateTopicRequest { config: Some(config), kafka_settings, ..CreateTopicRequest::default() })
}

/// The request after which these values act in a topic. `None` if they do already.
///
/// # Errors
/// The reason, for people.
pub fn change(topic: &TopicInfo, values: &KafkaSettings) -> Result<Option<AlterTopicRequest>, String> {
    let mut settings = Settings::of(topic);
    let request =
        settings.adopt(values).and_then(|differ| differ.then(|| settings.change(topic)).transpose());
    request.map_err(|refused| refused.message)
}

/// The rule with the meaning of an ACL.
///
/// # Errors
/// The reason, for people.
pub fn rule(acl: &AclCreation, names: CertificateName) -> Result<Acl, String> {
    let binding = check_subject(acl, names).and_then(|()| Binding::of_creation(acl));
    binding.map(|binding| binding.rule()).map_err(|refused| refused.message)
}
