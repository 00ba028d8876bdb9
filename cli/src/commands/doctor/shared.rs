//! Finds volumes that share a disk. Copies on them don't protect each other.

use std::collections::BTreeMap;

use plimsoll_client::ClusterStatusResponse;

use super::Check;

/// A warning for each filesystem that holds several volumes.
pub(super) fn checks(status: &ClusterStatusResponse) -> Vec<Check> {
    let mut filesystems: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for spu in &status.spus {
        let id = spu.info.as_ref().map_or(0, |info| info.spu_id);
        for volume in spu.volumes.iter().filter(|volume| !volume.filesystem.is_empty()) {
            filesystems.entry(&volume.filesystem).or_default().push(format!("spu {id} {}", volume.path));
        }
    }
    let shared = filesystems.into_values().filter(|volumes| volumes.len() > 1);
    let warn = |volumes: Vec<String>| {
        let found = format!("{} are on one filesystem", volumes.join(", "));
        let remedy = "give each volume its own disk: if this disk fills or fails, so do all copies on it; until then \
                      --byte-limit keeps one node from using the room of another";
        Check::warn("one disk", found, remedy)
    };
    shared.map(warn).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{SpuInfo, SpuStatus, VolumeFacts};

    use super::*;

    #[test]
    fn volumes_on_one_filesystem_are_named() {
        let spu = |spu_id, filesystem: &str| SpuStatus {
            info: Some(SpuInfo { spu_id, ..Default::default() }),
            volumes: vec![VolumeFacts {
                path: format!("/srv/{spu_id}"),
                filesystem: filesystem.to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let found = |filesystems: &[&str]| {
            let spus = (1..).zip(filesystems).map(|(id, filesystem)| spu(id, filesystem)).collect();
            let checks = checks(&ClusterStatusResponse { spus, ..Default::default() });
            checks.into_iter().map(|check| check.found).collect::<Vec<_>>()
        };
        assert_eq!(found(&["a", "b", "", ""]), Vec::<String>::new());
        assert_eq!(found(&["a", "b", "a"]), ["spu 1 /srv/1, spu 3 /srv/3 are on one filesystem"]);
    }
}
