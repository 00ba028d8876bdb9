//! Remembers the controllers over a restart. All controllers in the configuration may have been replaced
//! since.
//!
//! The file `controllers` in each data directory has one `HOST:PORT` a line. The node writes it when the
//! current controllers differ from the configured ones, and deletes it when they are the same again. If no
//! disk takes the file, the node tries again later.
//!
//! Its first line names the configured controllers. If the configuration has nothing in common with the file any more, the
//! node ignores the file: the directory may be a restored copy, and the file names the controllers of the original.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::image::MetadataImage;
use plimsoll_storage::fs::{Disk, DiskError, OpenMode, SharedDisk};
use tokio::sync::watch;

use super::identity::ask_each;
use crate::control::{Controllers, controller_authority};

const FILE: &str = "controllers";
/// Begins the line with the configured controllers. It is no address, so earlier versions skip it.
const CONFIGURED: &str = "# configured ";
/// Name of the file until it is complete.
const BEGUN: &str = "controllers.new";
/// Many times the size of a real list. A longer file was not written by a node.
const BYTES_MAX: usize = 16 << 10;
/// Pause before the next attempt if no disk took the file.
const AGAIN: Duration = Duration::from_secs(10);

/// The files of a node, and the controllers in its configuration.
pub(super) struct Remembered {
    configured: Vec<String>,
    /// Content of each file. They may differ if a disk was full.
    texts: Vec<String>,
}

impl Remembered {
    /// Reads the files.
    pub(super) async fn read(host: &Host, disks: &[SharedDisk], configured: Vec<String>) -> Self {
        let answers = ask_each(host, disks, "controllers", read).await;
        Self { configured, texts: answers.into_iter().map(|(_, text)| text).collect() }
    }

    /// The controllers to try beside the configured ones.
    pub(super) fn addresses(&self) -> Vec<String> {
        let of_file = |text: &String| {
            let learned: Vec<String> =
                text.lines().filter_map(|line| controller_authority(line).ok()).collect();
            // Earlier versions did not note the configuration.
            let Some(then) = text.lines().find_map(|line| line.strip_prefix(CONFIGURED)) else {
                return learned;
            };
            let mut known = then.split(' ').chain(learned.iter().map(String::as_str));
            let is_same_cluster = known.any(|address| self.configured.iter().any(|now| now == address));
            if is_same_cluster { learned } else { Vec::new() }
        };
        self.texts.iter().flat_map(of_file).collect()
    }

    /// Content of a file for these controllers. Empty if there should be no file.
    fn text(&self, learned: &[String]) -> String {
        if learned.is_empty() {
            return String::new();
        }
        format!("{CONFIGURED}{}\n{}\n", self.configured.join(" "), learned.join("\n"))
    }

    /// Keeps the files up to date for as long as the node gets metadata.
    pub(super) async fn keep(
        mut self,
        host: Host,
        disks: Vec<SharedDisk>,
        controllers: Controllers,
        mut images: watch::Receiver<Arc<MetadataImage>>,
    ) {
        // The files stay as they are until a controller has answered: the configuration may be mistyped.
        while images.changed().await.is_ok() {
            let text = self.text(&controllers.learned());
            if self.texts.iter().all(|written| *written == text) {
                continue;
            }
            let shared = Arc::new(text.clone());
            let answers = ask_each(&host, &disks, "controllers", move |disk| write(disk, &shared)).await;
            // A single disk is enough to find the controllers after a restart.
            if answers.iter().any(|(_, done)| done.is_ok()) {
                self.texts = vec![text];
            } else {
                host.clock.sleep(AGAIN).await;
                images.mark_changed();
            }
        }
    }
}

/// Deletes the file of one directory, durably.
pub(super) fn forget(disk: &dyn Disk) -> Result<(), DiskError> {
    write(disk, "").and_then(|()| disk.sync_dir(""))
}

fn read(disk: &dyn Disk) -> String {
    let mut text = vec![0; BYTES_MAX];
    // Ignore a disk that can't be read. Opening its volume reports the reason.
    let length = disk.open(FILE, OpenMode::Read).and_then(|file| file.read_at(&mut text, 0)).unwrap_or(0);
    let text = text.get(..length).filter(|text| text.len() < BYTES_MAX).unwrap_or_default();
    std::str::from_utf8(text).unwrap_or_default().to_owned()
}

fn write(disk: &dyn Disk, text: &str) -> Result<(), DiskError> {
    let absent_is_fine = |result| match result {
        Err(DiskError::NotFound { .. }) => Ok(()),
        other => other,
    };
    absent_is_fine(disk.remove_file(BEGUN))?;
    if text.is_empty() {
        return absent_is_fine(disk.remove_file(FILE));
    }
    let file = disk.open(BEGUN, OpenMode::CreateNew)?;
    file.write_at(text.as_bytes(), 0)?;
    file.sync_data()?;
    disk.rename(BEGUN, FILE)
}

#[cfg(test)]
mod tests {
    use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};

    use super::*;

    #[test]
    fn a_node_that_is_told_of_other_controllers_ignores_those_that_it_remembers() {
        let list = |addresses: &[&str]| addresses.iter().map(|at| (*at).to_owned()).collect::<Vec<_>>();
        let text =
            Remembered { configured: list(&["a:1", "b:1"]), texts: Vec::new() }.text(&list(&["c:1", "d:1"]));
        for (text, configured, expected) in [
            (&*text, &["a:1", "b:1"][..], &["c:1", "d:1"][..]),
            (&text, &["b:1"], &["c:1", "d:1"]),
            (&text, &["x:1", "d:1"], &["c:1", "d:1"]),
            (&text, &["x:1", "y:1"], &[]),
            ("c:1\n", &["x:1"], &["c:1"]),
        ] {
            let remembered = Remembered { configured: list(configured), texts: vec![text.to_owned()] };
            assert_eq!(remembered.addresses(), expected, "{text} with {configured:?}");
        }
    }

    #[tokio::test]
    async fn controllers_that_were_replaced_are_found_again_after_a_restart() {
        let host = Host::real();
        let plain = || -> SharedDisk { Arc::new(MemoryDisk::new(MemoryDiskSettings::plain(64 << 20))) };
        let disks = vec![plain(), plain()];
        let list = || vec!["a:1".to_owned(), "b:1".to_owned()];
        let configured = || Controllers::new(host.clone(), list());
        let recall =
            async |host: &Host, disks: &[SharedDisk]| Remembered::read(host, disks, list()).await.addresses();
        assert!(recall(&host, &disks).await.is_empty());
        let controllers = configured();
        let (images, seen) = watch::channel(Arc::new(MetadataImage::empty()));
        let keeping = Remembered::read(&host, &disks, list()).await.keep(
            host.clone(),
            disks.clone(),
            controllers.clone(),
            seen,
        );
        let _keeping = host.tasks.spawn("remember", keeping);
        let found = async |expected: &[&str]| {
            let right = async {
                while recall(&host, &disks[..1]).await != expected
                    || recall(&host, &disks[1..]).await != expected
                {
                    host.clock.sleep(Duration::from_millis(2)).await;
                }
            };
            host.clock.timeout(Duration::from_secs(30), right).await.expect("the disks are up to date");
        };
        for (present, remembered) in [
            (vec!["c:1", "d:1", "e:1"], vec!["c:1", "d:1", "e:1"]),
            (vec!["d:1"], vec!["d:1"]),
            (vec!["b:1", "a:1"], vec![]),
            (vec!["a:1", "d:1"], vec!["a:1", "d:1"]),
        ] {
            controllers.are(present.into_iter().map(str::to_owned).collect());
            images.send_modify(|_| {});
            found(&remembered).await;
        }
        let restarted = configured();
        restarted.are(recall(&host, &disks).await);
        assert!(restarted.in_order().contains(&"d:1".to_owned()), "{:?}", restarted.in_order());
    }
}
