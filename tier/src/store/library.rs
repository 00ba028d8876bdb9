//! [`Objects`] through the crate `object_store`.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};

use super::{Objects, StoreError};

pub(super) struct Library(PrefixStore<Box<dyn ObjectStore>>);

impl Library {
    /// The objects below `prefix` in the result of a builder.
    pub(super) fn new(built: Result<impl ObjectStore, Error>, prefix: &str) -> Result<Self, String> {
        let store = built.map_err(|error| format!("object_store: {error}"))?;
        Ok(Self(PrefixStore::new(Box::new(store), Path::parse(prefix).map_err(|error| error.to_string())?)))
    }
}

pub(super) fn path(name: &str) -> Result<Path, StoreError> {
    Path::parse(name).map_err(StoreError::failed)
}

/// The library begins its messages with the request. The cause is the part that an operator needs.
fn failed(error: Error) -> StoreError {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    StoreError::failed(cause)
}

#[async_trait::async_trait]
impl Objects for Library {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        self.0.put(&path(name)?, parts.into_iter().collect()).await.map(drop).map_err(failed)
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let (path, end) = (path(name)?, range.as_ref().map_or(0, |range| range.end));
        let read = match range {
            Some(range) => self.0.get_range(&path, range).await,
            None => async { self.0.get(&path).await?.bytes().await }.await,
        };
        match read {
            Ok(bytes) => Ok(bytes),
            Err(Error::NotFound { .. }) => Err(StoreError::NotFound(name.to_owned())),
            // The library has no kind of error for an object that is cut off.
            Err(_) if end > 0 && self.0.head(&path).await.is_ok_and(|it| it.size < end) => {
                Err(StoreError::Damaged(name.to_owned()))
            }
            Err(other) => Err(failed(other)),
        }
    }

    async fn list_after(&self, folder: &str, after: &str, most: usize) -> Result<Vec<String>, StoreError> {
        let listing = match after {
            "" => self.0.list(Some(&path(folder)?)),
            _ => self.0.list_with_offset(Some(&path(folder)?), &path(after)?),
        };
        let names = listing.map_ok(|object| String::from(object.location));
        let wanted =
            names.try_filter(|name| future::ready(crate::names::is_in(folder, name) && **name > *after));
        wanted.take(most).try_collect().await.map_err(failed)
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let listed = self.0.list_with_delimiter(Some(&path(folder)?)).await.map_err(failed)?;
        let objects = listed.objects.into_iter().map(|object| object.location);
        Ok(objects.chain(listed.common_prefixes).map(String::from).collect())
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let paths = names.iter().map(|name| path(name)).collect::<Result<Vec<_>, _>>()?;
        let mut results = self.0.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }
}
