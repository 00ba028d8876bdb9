//! Generates the messages and services of `proto/plimsoll/v1`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "access",
        "admin",
        "alerts",
        "common",
        "control",
        "metadata",
        "moves",
        "peer",
        "raft",
        "spu",
        "entry",
        "volume",
        "group",
        "quota",
        "transaction",
    ]
    .map(|name| format!("proto/plimsoll/v1/{name}.proto"));
    let descriptor = std::path::PathBuf::from(std::env::var("OUT_DIR")?).join("plimsoll_descriptor.bin");
    tonic_prost_build::configure()
        .bytes(".")
        // Equal states must have equal bytes.
        .btree_map(".")
        // Most partitions have none.
        .boxed(".plimsoll.v1.PartitionInfo.remote")
        // The SDK exports this request with both traits, and prost derives neither for a message that contains a map.
        .message_attribute(".plimsoll.v1.AlterTopicRequest", "#[derive(Eq, Hash)]")
        .message_attribute(".plimsoll.v1.KafkaSettingsChange", "#[derive(Eq, Hash)]")
        // `access::password` has their `Debug`, which shows no secrets.
        .skip_debug([
            ".plimsoll.v1.Access",
            ".plimsoll.v1.ScramCredential",
            ".plimsoll.v1.User",
            ".plimsoll.v1.RegisterRequest",
        ])
        .file_descriptor_set_path(descriptor)
        .compile_protos(&files, &["proto".to_owned()])?;
    Ok(())
}
