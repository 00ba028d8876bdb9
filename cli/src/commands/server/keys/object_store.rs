//! Keys for the object store, the same for a storage node and for `standalone`.

use super::{Key, Kind, key};

pub(in crate::commands::server) const URL: Key = key(
    "object_store",
    Kind::Text,
    "",
    "Place for the old records of topics with remote storage: `s3://BUCKET/PREFIX` or `file:///DIR`; give every node the same",
)
.absent("none");
pub(in crate::commands::server) const ENDPOINT: Key =
    key("object_store_endpoint", Kind::Text, "", "URL of a server that is compatible with S3")
        .absent("Amazon's server of the region");
pub(in crate::commands::server) const REGION: Key =
    key("object_store_region", Kind::Text, "", "Region of the bucket");
pub(in crate::commands::server) const CREDENTIALS: Key = key(
    "object_store_credentials",
    Kind::File,
    "",
    "File with `aws_access_key_id` and `aws_secret_access_key`; the node notices new keys",
)
.absent("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
pub(in crate::commands::server) const ROLE: Key = key(
    "object_store_role",
    Kind::Switch,
    "",
    "Takes the role of the pod or the machine instead of keys; only then does the node ask a metadata service",
);
pub(in crate::commands::server) const CA: Key =
    key("object_store_ca", Kind::File, "", "File with the CA certificates of the object store")
        .absent("those of the machine");
