//! `--await-config`: settings that arrive after the process has started.
//!
//! Testcontainers learns the published ports only when the container runs. It then copies a file into the container.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use plimsoll_host::config::{Span, load_toml};
use plimsoll_host::{Host, text};

use super::StandaloneFile;
use crate::exit::{Code, Failure};

const WAIT_MAX: Duration = Duration::from_secs(300);
const LOOK_AGAIN: Duration = Duration::from_millis(25);

/// Waits for the file, and returns its values. Cancel safe.
pub(super) async fn settings(path: &Path, host: &Host) -> Result<toml::Table, Failure> {
    tracing::info!("the server waits for its settings in {}", path.display());
    if host.clock.timeout(WAIT_MAX, written(path, host)).await.is_err() {
        let why = format!("--await-config: nobody wrote {} within {}", path.display(), Span(WAIT_MAX));
        return Err(Failure::new(Code::TimedOut, why));
    }
    Ok(load_toml::<StandaloneFile>(path)?)
}

/// An engine creates the file first and fills it afterwards. So the file counts when it has text that stays the same.
async fn written(path: &Path, host: &Host) {
    let mut before = String::new();
    loop {
        match text::read(path) {
            Ok(now) if !now.is_empty() && now == before => return,
            Ok(now) => before = now,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // The caller meets the same error, and reports it.
            Err(_) => return,
        }
        host.clock.sleep(LOOK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_has_an_end_and_a_folder_is_refused_at_once() {
        let host = Host::real();
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        let failure = settings(&folder.join("absent.toml"), &host).await.expect_err("nobody writes it");
        assert!(failure.code == 124 && failure.message.contains("absent.toml"), "{failure:?}");
        assert_eq!(settings(folder, &host).await.expect_err("no file").code, 7);
    }
}
