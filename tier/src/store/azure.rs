//! Azure Blob Storage.

use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use plimsoll_host::{Host, text};

use super::http::{self, Connector};
use super::library::Library;
use super::settings::{Bucket, Variables};
use super::{StoreSettings, keys};

const KEYS: &[(&str, AzureConfigKey)] =
    &[("AZURE_STORAGE_KEY", AzureConfigKey::AccessKey), ("AZURE_STORAGE_SAS_TOKEN", AzureConfigKey::SasKey)];
/// The variables with which the platform tells a process how to take its identity.
const ROLE_VARIABLES: &[(&str, AzureConfigKey)] = &[
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
];

pub(super) fn open(
    settings: &StoreSettings,
    bucket: &Bucket,
    host: &Host,
    variable: Variables<'_>,
) -> Result<Library, String> {
    let file = settings.credentials.as_ref().map(|path| {
        let values =
            text::read(path).map_err(|error| error.to_string()).and_then(|text| keys::values(&text, None));
        values.map_err(|why| format!("object_store_credentials: {}: {why}", path.display()))
    });
    let file = file.transpose()?.unwrap_or_default();
    let value = |name: &str| file.get(name).cloned().or_else(|| variable(name)).filter(|it| !it.is_empty());
    let wanted = if settings.role { ROLE_VARIABLES } else { KEYS };
    let given: Vec<_> = wanted.iter().filter_map(|(name, key)| Some((*key, value(name)?))).collect();
    // Without a key the library asks a metadata service.
    let account = value("AZURE_STORAGE_ACCOUNT").filter(|_| settings.role || !given.is_empty()).ok_or(
        "the object store needs credentials; give AZURE_STORAGE_ACCOUNT, and AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, \
         in object_store_credentials or as variables; object_store_role needs only the account",
    )?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(&bucket.name)
        .with_retry(http::retry())
        .with_http_connector(Connector::new(settings, settings.endpoint.clone(), host)?);
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_endpoint(endpoint.trim_end_matches('/').to_owned());
    }
    let builder = given.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value));
    Library::new(builder.build(), &bucket.prefix)
}
