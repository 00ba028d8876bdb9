//! Google Cloud Storage.

use object_store::gcp::GoogleCloudStorageBuilder;
use plimsoll_host::{Host, text};

use super::StoreSettings;
use super::http::{self, Connector};
use super::library::Library;
use super::settings::{Bucket, Variables};

pub(super) fn open(
    settings: &StoreSettings,
    bucket: &Bucket,
    host: &Host,
    variable: Variables<'_>,
) -> Result<Library, String> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&bucket.name)
        .with_retry(http::retry())
        .with_http_connector(Connector::new(settings, settings.endpoint.clone(), host)?);
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
    }
    // Without a key the library asks a metadata service.
    if !settings.role {
        let path = settings
            .credentials
            .clone()
            .or_else(|| variable("GOOGLE_APPLICATION_CREDENTIALS").map(Into::into));
        let path = path.ok_or(
            "the object store needs credentials; name the key of a service account in object_store_credentials, or set object_store_role",
        )?;
        let key = text::read(&path)
            .map_err(|error| format!("object_store_credentials: {}: {error}", path.display()))?;
        builder = builder.with_service_account_key(key);
    }
    Library::new(builder.build(), &bucket.prefix)
}
