//! [`Objects`] through the crate `object_store`.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};

use super::{Objects, StoreError};

pub(super) struct Library<S>(pub(super) S);

fn path(name: &str) -> Result<Path, StoreError> {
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
impl<S: ObjectStore> Objects for Library<S> {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        self.0.put(&path(name)?, parts.into_iter().collect()).await.map(drop).map_err(failed)
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = path(name)?;
        let read = match range {
            Some(range) => self.0.get_range(&path, range).await,
            None => async { self.0.get(&path).await?.bytes().await }.await,
        };
        read.map_err(|error| match error {
            Error::NotFound { .. } => StoreError::NotFound(name.to_owned()),
            other => failed(other),
        })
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
