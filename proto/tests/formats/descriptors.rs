//! Properties of the `.proto` files that generators for other languages need.

use plimsoll_proto::v1::FILE_DESCRIPTOR_SET;
use prost::Message as _;
use prost_types::FileDescriptorSet;

#[test]
fn every_file_names_its_package_in_go() {
    let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("descriptors").file;
    let ours: Vec<_> = files.iter().filter(|file| file.package() == "plimsoll.v1").collect();
    assert!(ours.len() >= 10, "{}", ours.len());
    for file in ours {
        let package = file.options.as_ref().map(|options| options.go_package());
        assert_eq!(package, Some("plimsoll/v1;plimsollv1"), "{}", file.name());
    }
}
