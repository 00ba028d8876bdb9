//! The limits for every scenario. Each figure is measured, or the scenario gives the reason why it does not
//! apply.

/// A figure with a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Bar {
    /// Time from the crossed mark to the first typed refusal or committed entry.
    Detect,
    /// Time from that refusal until the new leader acknowledges records.
    Reroute,
    /// Time from free space to a writable volume.
    Recover,
    /// Log lines of one node in one episode.
    LogLines,
    /// Time from a request to its refusal, measured at the client.
    RefusalP99,
    /// Refused requests of a waiting producer, for each partition.
    RefusedWhileWaiting,
    /// Changes of one volume's level in ten minutes: those in the log of its node, or the committed ones if
    /// there are more.
    LevelChanges,
    /// Deleted files that are still open at the end.
    DeletedButOpen,
    /// Disk space that these files use.
    DeletedButOpenBytes,
    /// Increase in open files since the start, without the sealed segments in the node's cache.
    OpenFiles,
    /// Increase in sockets and other descriptors since the start.
    OtherDescriptors,
    /// Live nodes that were declared dead.
    Liveness,
    /// Acknowledgements and delays of partitions without a replica on the full disk.
    Unaffected,
}

impl Bar {
    pub(super) const ALL: [Self; 13] = [
        Self::Detect,
        Self::Reroute,
        Self::Recover,
        Self::LogLines,
        Self::RefusalP99,
        Self::RefusedWhileWaiting,
        Self::LevelChanges,
        Self::DeletedButOpen,
        Self::DeletedButOpenBytes,
        Self::OpenFiles,
        Self::OtherDescriptors,
        Self::Liveness,
        Self::Unaffected,
    ];

    /// Name of the figure.
    pub(super) fn figure(self) -> &'static str {
        match self {
            Self::Detect => "detect_ms",
            Self::Reroute => "reroute_ms",
            Self::Recover => "recover_ms",
            Self::LogLines => "log_lines",
            Self::RefusalP99 => "refusal_p99_ms",
            Self::RefusedWhileWaiting => "refused_per_100_waits_s",
            Self::LevelChanges => "level_changes",
            Self::DeletedButOpen => "deleted_but_open_files",
            Self::DeletedButOpenBytes => "deleted_but_open_bytes",
            Self::OpenFiles => "open_files_more",
            Self::OtherDescriptors => "other_descriptors_more",
            Self::Liveness => "liveness_faults",
            Self::Unaffected => "unaffected_missing_per_mille",
        }
    }

    /// Largest allowed value.
    pub(super) fn at_most(self) -> u64 {
        match self {
            Self::Detect => 1_000,
            Self::Reroute | Self::Recover => 2_000,
            Self::LogLines => 10,
            Self::RefusalP99 => 50,
            Self::RefusedWhileWaiting | Self::LevelChanges => 20,
            Self::DeletedButOpen | Self::DeletedButOpenBytes | Self::Liveness => 0,
            // New replicas and other clients open some files during a scenario.
            Self::OpenFiles | Self::OtherDescriptors => 32,
            Self::Unaffected => 10,
        }
    }
}

/// Figures that do not apply, with the reasons.
pub(super) type Without = &'static [(Bar, &'static str)];

/// For clusters with three nodes and three replicas.
pub(super) const EVERY_PARTITION: (Bar, &str) =
    (Bar::Unaffected, "every partition has a replica on every node; see unaffected-partitions");
/// For scenarios in which no leader has to move.
pub(super) const NO_REROUTE: (Bar, &str) = (Bar::Reroute, "no replica that could lead has room");

/// For scenarios in which no disk fills.
pub(super) const NOTHING_FILLS: Without = &[
    (Bar::Detect, "no disk fills"),
    (Bar::Reroute, "no disk fills"),
    (Bar::Recover, "no disk fills"),
    (Bar::LogLines, "no disk fills, so there is no episode"),
    EVERY_PARTITION,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bar_has_a_figure_of_its_own() {
        let names: std::collections::BTreeSet<_> = Bar::ALL.iter().map(|bar| bar.figure()).collect();
        assert_eq!(names.len(), Bar::ALL.len());
    }
}
