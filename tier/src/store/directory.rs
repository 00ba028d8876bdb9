//! A mounted directory as a store.
//!
//! The library only reads. For a write it would create a missing directory again, perhaps on the disk below a mount
//! point. It also hides temporary files, so a crash would leave one that nobody deletes.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use object_store::local::LocalFileSystem;

use super::library::{self, Library};
use super::{Objects, StoreError, object_file};

pub(super) struct Directory {
    root: PathBuf,
    files: Library,
}

impl Directory {
    /// Touches no disk, so a node starts while the directory is not mounted.
    pub(super) fn new(root: &str) -> Result<Self, String> {
        Ok(Self { root: root.into(), files: Library::new(Ok(LocalFileSystem::new()), root)? })
    }

    fn failed(&self, name: &str, error: &std::io::Error) -> StoreError {
        StoreError::failed(format!("{}: {error}", self.root.join(name).display()))
    }

    async fn names_in(&self, folder: &str) -> std::io::Result<Vec<String>> {
        let (mut entries, mut names) = (tokio::fs::read_dir(self.root.join(folder)).await?, Vec::new());
        while let Some(entry) = entries.next_entry().await? {
            names.push(PathBuf::from(folder).join(entry.file_name()).to_string_lossy().into_owned());
        }
        Ok(names)
    }
}

#[async_trait::async_trait]
impl Objects for Directory {
    #[expect(clippy::disallowed_methods, reason = "one step, so a cancelled write leaves no temporary file")]
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let (root, relative) = (self.root.clone(), PathBuf::from(library::path(name)?.as_ref()));
        let written = tokio::task::spawn_blocking(move || object_file::write(&root, &relative, &parts));
        written.await.map_err(StoreError::failed)?.map_err(|error| self.failed("", &error))
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        self.files.get(name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        match self.names_in(folder).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(|error| self.failed(folder, &error)),
        }
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for name in names {
            match tokio::fs::remove_file(self.root.join(name)).await {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(self.failed(name, &error)),
                Ok(()) | Err(_) => {}
            }
        }
        // As in a bucket, a folder ends with its last object. The call fails for a folder that is not empty.
        let mut rest = names.last().map_or("", String::as_str);
        while let Some((folder, _)) = rest.rsplit_once('/').filter(|(folder, _)| folder.contains('/')) {
            if tokio::fs::remove_dir(self.root.join(folder)).await.is_err() {
                break;
            }
            rest = folder;
        }
        Ok(())
    }
}
