//! Servers that speak S3 differ in two points. A node learns both from their refusals, so they need no setting.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::client::HttpRequest;

#[derive(Clone, Copy)]
pub(super) enum RequestKind {
    Put { has_checksum: bool },
    BulkDelete,
    Other,
}

#[derive(Debug, Default)]
pub(super) struct Dialect {
    needs_checksums: AtomicBool,
    lacks_bulk_delete: AtomicBool,
}

impl Dialect {
    pub(super) fn kind_of(request: &HttpRequest) -> RequestKind {
        match request.method().as_str() {
            "PUT" => {
                RequestKind::Put { has_checksum: request.headers().contains_key("x-amz-checksum-sha256") }
            }
            "POST" if request.uri().query() == Some("delete") => RequestKind::BulkDelete,
            _ => RequestKind::Other,
        }
    }

    pub(super) fn learn(&self, kind: RequestKind, status: u16) {
        match (kind, status) {
            // Buckets with Object Lock demand a checksum, and some servers refuse one.
            (RequestKind::Put { has_checksum }, 400 | 501) => {
                self.needs_checksums.store(!has_checksum, Ordering::Relaxed)
            }
            (RequestKind::BulkDelete, 400 | 405 | 501) => {
                self.lacks_bulk_delete.store(true, Ordering::Relaxed)
            }
            (RequestKind::BulkDelete, 200) => self.lacks_bulk_delete.store(false, Ordering::Relaxed),
            _ => {}
        }
    }

    pub(super) fn needs_checksums(&self) -> bool {
        self.needs_checksums.load(Ordering::Relaxed)
    }

    pub(super) fn lacks_bulk_delete(&self) -> bool {
        self.lacks_bulk_delete.load(Ordering::Relaxed)
    }
}
