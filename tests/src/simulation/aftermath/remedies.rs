//! An operator who does what health advises, and nothing else.

use plimsoll_advice::health::Finding;

/// A step that a finding asks for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remedy {
    StartNode(u8),
    RemoveOtherFiles(u8),
    RepairStore,
    /// Limit this topic. A compacted one needs larger disks instead.
    Limit(String),
}

/// The steps that the findings name.
pub(super) fn advised(findings: &[Finding]) -> impl Iterator<Item = Remedy> {
    findings.iter().flat_map(|finding| {
        finding.members.iter().filter_map(|member| {
            let node = || member.name.strip_prefix("spu ")?.split(' ').next()?.parse().ok();
            match finding.code {
                "SPU_OFFLINE" => node().map(Remedy::StartNode),
                "OBJECT_STORE_FAILED" => Some(Remedy::RepairStore),
                "TOPIC_FILLS_DISK" => Some(Remedy::Limit(member.name.clone())),
                "DISK_FULL" | "DISK_NEARFULL" if member.way_out.contains("To find the files") => {
                    node().map(Remedy::RemoveOtherFiles)
                }
                _ => None,
            }
        })
    })
}
