//! The code that the SDK uses without `protoc` is that of the `.proto` files.

#[test]
fn the_generated_code_of_the_sdk_is_current() {
    let current = include_str!(concat!(env!("OUT_DIR"), "/sdk/plimsoll.v1.rs"));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/generated/sdk.rs");
    if std::env::var_os("PLIMSOLL_WRITE_DOCS").is_some() {
        #[expect(clippy::disallowed_methods, reason = "a generated file, on request")]
        std::fs::write(path, current).expect("the file can be written");
    }
    let committed = std::fs::read_to_string(path).expect("the file is there");
    assert!(committed == current, "run this test with PLIMSOLL_WRITE_DOCS=1");
}
