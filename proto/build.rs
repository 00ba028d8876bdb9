//! Generates the messages and services of `proto/plimsoll/v1`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "access", "admin", "alerts", "common", "control", "metadata", "peer", "raft", "spu", "entry",
        "volume", "group",
    ]
    .map(|name| format!("proto/plimsoll/v1/{name}.proto"));
    let descriptor = std::path::PathBuf::from(std::env::var("OUT_DIR")?).join("plimsoll_descriptor.bin");
    tonic_prost_build::configure()
        .bytes(".")
        // `access::password` has their `Debug`, which shows no secrets.
        .skip_debug([".plimsoll.v1.Access", ".plimsoll.v1.User", ".plimsoll.v1.RegisterRequest"])
        .file_descriptor_set_path(descriptor)
        .compile_protos(&files, &["proto".to_owned()])?;
    Ok(())
}
