//! Old records in an object store.
