//! Metrics of the object store.

use std::time::Duration;

use plimsoll_host::metrics::{Family, Sheet, Value, counter, gauge};
use plimsoll_proto::v1::VolumeRemote;
use plimsoll_tier::Traffic;

use crate::runtime::handle::NodeHandle;

const VOLUME: &[&str] = &["volume"];
const LOCAL: Family =
    gauge("plimsoll_tiered_local_bytes", VOLUME, "Size of the topics with remote storage on this volume.");
const REMOTE: Family =
    gauge("plimsoll_tiered_remote_bytes", VOLUME, "Size of the partitions led here in the object store.");
const BEHIND: Family = gauge(
    "plimsoll_upload_behind_bytes",
    VOLUME,
    "Size of the sealed, committed segments of the partitions led here that are not uploaded yet.",
);
const BEHIND_TIME: Family =
    gauge("plimsoll_upload_behind_seconds", VOLUME, "Age of the oldest of these segments.");
const UPLOADED: Family =
    counter("plimsoll_object_store_uploaded_bytes", &[], "Bytes written to the object store.");
const DOWNLOADED: Family =
    counter("plimsoll_object_store_downloaded_bytes", &[], "Bytes read from the object store.");
const ERRORS: Family = counter(
    "plimsoll_object_store_errors",
    &[],
    "Failed requests to the object store, and reads of damaged objects.",
);

pub(super) fn write(sheet: &mut Sheet<'_>, node: &NodeHandle) {
    let volumes = node.volume_facts();
    let mut of_volumes = |family, value: fn(&VolumeRemote) -> Value| {
        sheet.family(family, |rows| {
            for volume in &volumes {
                volume.remote.iter().for_each(|remote| rows.add(&[&volume.path], value(remote)));
            }
        });
    };
    of_volumes(&LOCAL, |remote| remote.local_bytes.into());
    of_volumes(&REMOTE, |remote| remote.bytes.into());
    of_volumes(&BEHIND, |remote| remote.behind_bytes.into());
    of_volumes(&BEHIND_TIME, |remote| Duration::from_millis(remote.behind_ms).into());

    let traffic = node.remote().tier().map(|tier| tier.store.traffic());
    let mut of_node = |family, value: fn(Traffic) -> u64| {
        sheet.family(family, |rows| traffic.into_iter().for_each(|traffic| rows.add(&[], value(traffic))));
    };
    of_node(&UPLOADED, |traffic| traffic.uploaded_bytes);
    of_node(&DOWNLOADED, |traffic| traffic.downloaded_bytes);
    of_node(&ERRORS, |traffic| traffic.errors);
}
