//! Access keys in a file. The file is read again while the node runs, so keys can change without a restart.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use plimsoll_host::Clock;

const READ_AGAIN: Duration = Duration::from_secs(2);

/// A file in the form of `~/.aws/credentials`. The first value of each key counts.
#[derive(Debug)]
pub(super) struct KeyFile {
    path: PathBuf,
    clock: Clock,
    /// The time of the last reading, and the last keys that were whole.
    known: Mutex<(Duration, Arc<AwsCredential>)>,
}

impl KeyFile {
    /// Reads the file. Blocks. The error shows no part of its content.
    pub(super) fn open(path: PathBuf, clock: Clock) -> Result<Self, String> {
        let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let lacks = || format!("{} must have aws_access_key_id and aws_secret_access_key", path.display());
        let keys = parse(&text).ok_or_else(lacks)?;
        Ok(Self { known: Mutex::new((clock.now(), Arc::new(keys))), path, clock })
    }
}

fn parse(text: &str) -> Option<AwsCredential> {
    keys(|name| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_owned())
    })
}

/// The keys under their usual names. A request can't carry other characters than visible ASCII.
pub(super) fn keys(value: impl Fn(&str) -> Option<String>) -> Option<AwsCredential> {
    let value =
        |name| value(name).filter(|it| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic()));
    Some(AwsCredential {
        key_id: value("AWS_ACCESS_KEY_ID")?,
        secret_key: value("AWS_SECRET_ACCESS_KEY")?,
        token: value("AWS_SESSION_TOKEN"),
    })
}

#[async_trait::async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (read_at, known) = self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if self.clock.now().saturating_sub(read_at) < READ_AGAIN {
            return Ok(known);
        }
        // Another program may be writing the file.
        let read = tokio::fs::read_to_string(&self.path).await.ok().and_then(|text| parse(&text));
        let keys = read.map_or(known, Arc::new);
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = (self.clock.now(), keys.clone());
        Ok(keys)
    }
}
