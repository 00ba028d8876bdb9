//! The table of all health codes. `docs/health.md`, `docs/runbooks.md` and the rules for Prometheus are made from it.
//!
//! A row has the severity, the condition (`cause`), the advice, the codes that can explain it (`follows`), and its alert with
//! the delay in seconds.

use crate::alerting::{Alert, Per, Source, page, ticket};
use crate::code::{Page, Severity, codes};

codes! {
    ControllerNoQuorum "CONTROLLER_NO_QUORUM" Critical
        cause "The controllers have no leader. To elect one, a majority of them must run and reach each other."
        effect "The leaders of partitions keep serving as long as their lease (9 s) and their in-sync set allow. Nothing is elected, created or deleted. Commands may show old data."
        remedy "Start the controllers that are down, or repair the network between them."
        next "plimsoll cluster status"
        alert Alert::None;
    ControllerDown "CONTROLLER_DOWN" Degraded
        cause "The leading controller has not heard from another controller for two seconds."
        effect "None yet, but the quorum tolerates fewer failures."
        remedy "Start that controller, or repair its network. If its data directory is lost, its number can't be used again: start a new controller with another number and --join, and replace the old one with it (`plimsoll controller add ID@HOST:PORT --replaces OLD`)."
        next "plimsoll cluster status"
        alert page(60, Per::Controller, Source::Leader);
    ControllerFailed "CONTROLLER_FAILED" Degraded
        cause "A controller runs, but takes no part in elections and decisions. It reports the cause: its data directory was lost or replaced, or its disk failed or is full."
        effect "It counts as down: the quorum tolerates fewer failures."
        remedy "If its data directory is lost, its number can't be used again: start a new controller with another number and --join, and replace the old one with it (`plimsoll controller add ID@HOST:PORT --replaces OLD`). Otherwise repair its disk and start it again."
        next "plimsoll controller remove ID --dry-run"
        alert Alert::As(Code::ControllerDown);
    ControllerDisk "CONTROLLER_DISK" Degraded
        cause "The disk of a controller has too little room."
        effect "While it leads, no topics, partitions or replicas are added. Votes, elections, deletions, and changes of settings and of volume states still work."
        remedy "Make room on the disk of that controller. It recovers automatically."
        next "plimsoll cluster status"
        alert ticket(60, Per::Server, Source::Subject);
    MetadataNearFull "METADATA_NEARFULL" Degraded
        cause "The metadata takes 90 % or more of its room in the journal of a controller."
        effect "At 100 %, the controllers refuse new topics, partitions and replicas. Beyond that, the journal may overflow, which stops all changes of the cluster."
        remedy "Restart one controller after the other with a larger journal_bytes, or delete topics."
        next "plimsoll cluster status"
        alert ticket(300, Per::Cluster, Source::State);
    Recovering "RECOVERING" Critical
        cause "The cluster takes its topics, groups or records from the back-up in the object store. The finding names the bytes and the time that are left."
        effect "Clients of the named partitions and groups wait, and retry. The store may have the only copy of these records: a lower retention or a deletion removes them for good."
        remedy "Wait. If a volume has no room, serve a large topic from the store at once (`plimsoll topic alter TOPIC --remote-storage`), or enlarge the disk. A cluster with await_recovery waits for `plimsoll cluster recover`."
        next "plimsoll cluster health"
        alert page(60, Per::Cluster, Source::AllNodes);
    BackupFound "BACKUP_FOUND" Note
        cause "This cluster has no topic, and its object store has the back-up of another cluster."
        effect "None. The first topic ends this note, and also the chance to recover that back-up into this cluster."
        remedy "If that cluster is lost, recover it before clients create topics."
        next "plimsoll cluster recover --take-over --dry-run"
        alert Alert::None;
    SpuOffline "SPU_OFFLINE" Critical
        cause "A storage node has sent no heartbeat for too long, or its port refuses connections."
        effect "In-sync replicas on other nodes lead its partitions, which have one copy less. A partition without such a replica is down: see PARTITION_NO_LEADER."
        remedy "Start the node again. If it will not come back, move its replicas to other nodes (`plimsoll spu drain SPU`). When it has none left, remove it (`plimsoll spu remove SPU`)."
        next "plimsoll spu list"
        alert page(30, Per::Node, Source::Entry);
    SpuOutOfService "SPU_OUT_OF_SERVICE" Note
        cause "An operator has taken a storage node out of service, is draining it or has cordoned it."
        effect "It gets no new replicas. If it is drained or offline, other nodes serve its partitions."
        remedy "Bring it back when the work on it is done. If it is drained and will not come back, remove it (`plimsoll spu remove SPU`)."
        next "plimsoll spu online SPU"
        alert Alert::None;
    SpuSuspect "SPU_SUSPECT" Degraded
        cause "A storage node sends no heartbeats. The controllers probe it before they declare it offline."
        effect "The partitions that it leads may be slow or stop until it answers or another node leads them."
        remedy "Wait some seconds for the result, then check the node."
        next "plimsoll cluster health"
        alert ticket(300, Per::Node, Source::State);
    SpuStalled "SPU_STALLED" Critical
        cause "A storage node sends heartbeats, but none of its volumes makes progress."
        effect "It serves no requests. Its leaderships move to other nodes."
        remedy "Look for hung mounts and stuck IO on that node (dmesg, iostat)."
        next "plimsoll disk --spu SPU"
        follows [VolumeStalled]
        alert Alert::None;
    MemoryLow "MEMORY_LOW" Degraded
        cause "A storage node has little memory left. The finding names the limit that binds: the machine, a control group, or its part for producers."
        effect "The page cache forgets old records. Producers and consumers may become slower. If the part for producers is full, new producers of crowded partitions wait."
        remedy "Raise the limit, or stop other programs on the machine. For producers, raise the setting `memory`, or let programs reuse their producers. The node recovers automatically."
        next "plimsoll doctor"
        follows [MemoryCritical]
        alert ticket(300, Per::Node, Source::Subject);
    MemoryCritical "MEMORY_CRITICAL" Critical
        cause "A storage node has hardly any memory left. The finding names the limit that binds: the machine, or a control group."
        effect "It refuses new records with MEMORY_PRESSURE. Other in-sync replicas take over its leaderships. Reads, replication and committed offsets still work."
        remedy "Raise the limit, or stop other programs on the machine. The node takes records again automatically."
        next "plimsoll doctor"
        alert page(60, Per::Node, Source::Subject);
    OpenFiles "OPEN_FILES" Critical
        cause "A server has nearly all files and connections open that its process may open, or one of its ports turns clients away: it has used up its share of the files, or reached a limit on connections."
        effect "When none is left, it accepts no connections, and a storage node can't begin new segments or replicas."
        remedy "Raise the limit (LimitNOFILE in its unit, or `ulimit -Hn`), or the setting that the finding names, and start the server again. Find out which clients open so many connections."
        next "plimsoll doctor"
        alert page(60, Per::Server, Source::Subject);
    CertificateExpires "CERTIFICATE_EXPIRES" Note
        cause "The certificate of a server, or of an authority above it, expires within 30 days and is in the last quarter of its time."
        effect "None yet. Once it has expired, no client or server can connect to that server."
        remedy "Renew it, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed. The certificate of an authority must be renewed in all files that have it."
        next "plimsoll doctor"
        follows [CertificateEnding]
        alert ticket(600, Per::Server, Source::Subject);
    CertificateEnding "CERTIFICATE_ENDING" Degraded
        cause "The certificate of a server, or of an authority above it, expires within 3 days and is in the last twelfth of its time, or has expired."
        effect "Once it has expired, no client or server can connect to that server."
        remedy "Renew it now, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed. The certificate of an authority must be renewed in all files that have it."
        next "plimsoll doctor"
        alert page(30, Per::Server, Source::Subject);
    IssuerNoKeys "ISSUER_NO_KEYS" Critical
        cause "A server has no key of an identity provider: it can't fetch the keys, or the provider publishes none that it can use."
        effect "No token of that issuer logs in at this server. Passwords and certificates still work."
        remedy "Repair the provider, or the network to it. If the servers need a proxy, another authority or another address, change the issuer with `plimsoll auth set-issuer`. The server tries again every 10 s."
        next "plimsoll auth show"
        alert page(60, Per::Server, Source::Subject);
    IssuerKeysOld "ISSUER_KEYS_OLD" Degraded
        cause "A server can't fetch the keys of an identity provider, and uses those of an earlier fetch."
        effect "Tokens of a new key do not log in, and those of a withdrawn key still do. After a restart, the server has no keys."
        remedy "Repair the provider, or the network to it. The server tries again every 10 s."
        next "plimsoll auth show"
        alert ticket(600, Per::Server, Source::Subject);
    RevocationListUnusable "REVOCATION_LIST_UNUSABLE" Degraded
        cause "A server can't use its file tls_crl, or a list in it. Or the file lacks a list that is as new as one in use."
        effect "Certificates that were revoked lately may still log in. The former lists stay in use. With a damaged file, the server would not start."
        remedy "Put the newest list of each authority into the file. No restart is needed, except to make the server forget a list on purpose."
        next "plimsoll cluster health"
        alert ticket(60, Per::Server, Source::Subject);
    RevocationListOutdated "REVOCATION_LIST_OUTDATED" Degraded
        cause "A revocation list of a server is past the time of its next update."
        effect "Certificates that were revoked since then still log in."
        remedy "Copy the newest list of that authority into the file tls_crl, and repair the job that should do so. No restart is needed."
        next "plimsoll cluster health"
        alert ticket(600, Per::Server, Source::Subject);
    VolumeFailed "VOLUME_FAILED" Critical
        cause "A disk returned an IO error, failed an fsync, or is gone. A full disk does not count as failed."
        effect "The disk accepts no writes. Its partitions have one copy less."
        remedy "The volume recovers automatically when its disk works again. If it does not, replace the disk, start the node with the empty directory and confirm that it is a new disk (`plimsoll disk replace --spu SPU`): its replicas are filled from the other copies. Until you have a new disk, `plimsoll spu drain SPU` moves them to other nodes. To give the disk up, restart the node without its directory: the finding ends when its replicas are rebuilt."
        next "plimsoll disk --spu SPU"
        follows [SpuOffline]
        alert page(30, Per::Volume, Source::Entry);
    VolumeMissing "VOLUME_MISSING" Critical
        cause "An empty directory is in the place of a volume: its disk is not mounted, or was replaced."
        effect "The node stores nothing in the directory, because the disk would hide the data once it is mounted. The partitions of the volume have one copy less."
        remedy "Mount the disk: the node then uses it automatically. If the disk is gone for good, confirm that the directory is a new disk; its replicas are filled from the other copies."
        next "plimsoll disk replace --spu SPU --dry-run"
        alert Alert::As(Code::VolumeFailed);
    VolumeStalled "VOLUME_STALLED" Critical
        cause "A volume has made no progress for seconds, although its node answers."
        effect "Its leaderships move and its replicas leave the in-sync sets."
        remedy "Look for stuck IO on that device (dmesg, iostat)."
        next "plimsoll disk --spu SPU"
        follows [SpuOffline]
        alert page(30, Per::Volume, Source::Entry);
    ObjectStoreFailed "OBJECT_STORE_FAILED" Critical
        cause "A storage node can't use the object store. The finding has the error of the store."
        effect "No record is lost. Topics with remote storage keep new records on their disks until those are full, and consumers wait for old records."
        remedy "Repair the store, the way to it, or the credentials. The nodes keep trying, and go on automatically. A cluster that was started from a back-up needs `plimsoll cluster restore`."
        next "plimsoll doctor"
        alert page(30, Per::Cluster, Source::Entry);
    OldRecordsWait "OLD_RECORDS_WAIT" Degraded
        cause "A partition with remote storage has records in the object store, and its leader can't use that store."
        effect "Consumers wait for those of its records that are no longer on a disk. Newer records are served as usual."
        remedy "Repair the object store: see OBJECT_STORE_FAILED."
        next "plimsoll topic describe TOPIC"
        follows [ObjectStoreFailed]
        alert Alert::As(Code::ObjectStoreFailed);
    TieringStopped "TIERING_STOPPED" Critical
        cause "A storage node was about to delete objects or uploaded records, but found that they do not agree with the metadata. The finding names the job and the rule."
        effect "The job has deleted nothing, and has stopped. Records or objects stay, so a disk or the object store may fill. The node serves as before."
        remedy "If the cluster was started from a back-up, stop it and run `plimsoll cluster restore`. Otherwise put back the objects that were changed, or report a bug. A restart of the node starts the job again."
        next "plimsoll disk"
        alert page(60, Per::Node, Source::Subject);
    DiskFull "DISK_FULL" Critical
        cause "A volume has less free space than its read-only mark, or a write failed with ENOSPC."
        effect "It refuses new records with DISK_FULL. Reads, deletions and control still work. If a partition has an in-sync copy on another node, that node leads it."
        remedy "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The finding names the missing amount. With that much more, the volume recovers automatically within 2 s."
        next "plimsoll disk plan --spu SPU"
        alert page(30, Per::Volume, Source::Entry);
    TopicFillsDisk "TOPIC_FILLS_DISK" Critical
        cause "A volume is below its throttle mark, and a topic has grown there by more than three times the room that is left. The finding gives both figures, and names the clients."
        effect "Its producers are refused with DISK_FULL. Other producers go on. A Kafka producer that also writes other topics soon waits with all of them, unless this topic has `--kafka-on-full fail`."
        remedy "Free the room that the finding names, or give the topic a limit. The topic takes records again automatically."
        next "plimsoll topic describe TOPIC"
        alert page(30, Per::Topic, Source::Entry);
    TopicFull "TOPIC_FULL" Critical
        cause "A topic keeps its unread records (`--at-limit keep-unread`), and they fill its size limit. The finding names the group that is furthest behind."
        effect "Its producers are refused with TOPIC_FULL, and retry until their time-out. No record is lost."
        remedy "Start the consumers of that group, or add some, or raise the size limit. If the group no longer needs the topic, take it out of `--wait-for-groups`, or delete its offsets (`plimsoll group delete --topic`). The topic takes records again automatically."
        next "plimsoll topic describe TOPIC"
        alert page(30, Per::Topic, Source::AllNodes);
    TopicNearLimit "TOPIC_NEAR_LIMIT" Note
        cause "A topic keeps its unread records (`--at-limit keep-unread`), and they take half of its size limit. The finding names the group that is furthest behind."
        effect "None yet. When they fill the limit, the topic refuses its producers."
        remedy "Start the consumers of that group, or add some, or raise the size limit. If the group no longer needs the topic, take it out of `--wait-for-groups`, or delete its offsets (`plimsoll group delete --topic`)."
        next "plimsoll topic describe TOPIC"
        alert ticket(60, Per::Topic, Source::AllNodes);
    DiskInodes "DISK_INODES" Critical
        cause "A volume is out of inodes, or close to it."
        effect "Below the read-only mark it refuses new records, although it has free bytes."
        remedy "Delete small files that do not belong to Plimsoll, or use fewer and larger segments."
        next "plimsoll disk --spu SPU"
        alert Alert::As(Code::DiskNearFull);
    DiskNearFull "DISK_NEARFULL" Degraded
        cause "A volume has passed its mark for reclaim or throttle."
        effect "Reclaim runs. From the throttle mark on, the volume refuses topics that grow much. Their producers go on while enough other replicas take the records."
        remedy "Make room before the volume reaches its read-only mark."
        next "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk, SpuOffline, VolumeFailed, VolumeStalled, DiskFull]
        alert ticket(300, Per::Volume, Source::Subject);
    DiskFillsSoon "DISK_FILLS_SOON" Note
        cause "A volume still has room, but by its forecast it will be full within 4 hours."
        effect "None yet."
        remedy "Limit the topics that grow, or add room."
        next "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk]
        alert Alert::As(Code::DiskNearFull);
    ReclaimBlocked "RECLAIM_BLOCKED" Degraded
        cause "A volume is short of space, and retention and the topics do not allow enough records to be deleted."
        effect "It continues to fill until it refuses new records."
        remedy "Shorten retention, delete a topic, or make room. `plimsoll cluster health` names the records that stay, and the reason."
        next "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk, SpuOffline, VolumeFailed, VolumeStalled, DiskFull, DiskInodes, DiskNearFull]
        alert ticket(300, Per::Volume, Source::Subject);
    ReclaimCannotKeepUp "RECLAIM_CANNOT_KEEP_UP" Degraded
        cause "A volume fills faster than reclaim frees space: it will be full within 10 minutes."
        effect "The topics that grow most will be refused, or all once the volume is full."
        remedy "Slow the writers down, add a node, or make room."
        next "plimsoll top"
        follows [TopicFillsDisk, DiskInodes, DiskNearFull]
        alert Alert::As(Code::DiskNearFull);
    DiskHeld "DISK_HELD" Degraded
        cause "A volume has room again, but filled and recovered too often recently. A hold prevents more flapping."
        effect "It refuses new records until the hold ends."
        remedy "Wait until the hold ends. Find out why free space goes up and down."
        next "plimsoll disk --spu SPU"
        alert ticket(30, Per::Volume, Source::Subject);
    DiskUnknown "DISK_UNKNOWN" Degraded
        cause "The free space of a volume was not measured recently, or a node has sent no heartbeat for seconds."
        effect "The figures are old. Unknown space never counts as free."
        remedy "Check whether the mount hangs, and whether the node runs."
        next "plimsoll disk --spu SPU"
        follows [SpuOffline, SpuSuspect, VolumeStalled]
        alert ticket(300, Per::Volume, Source::State);
    DiskBorrowed "DISK_BORROWED" Note
        cause "An operator has lowered the read-only mark of a volume for some time."
        effect "The volume accepts records with less room in reserve. The mark rises again automatically."
        remedy "Make room before the mark rises again."
        next "plimsoll disk --spu SPU"
        alert Alert::None;
    DiskDrill "DISK_DRILL" Note
        cause "A drill runs: a volume behaves as if it were short of space."
        effect "As for a volume at that level, but no space is used and nothing is deleted. The drill ends automatically."
        remedy "Wait, or end it with `plimsoll disk drill --end`."
        next "plimsoll disk"
        alert Alert::As(Code::DiskNearFull);
    PartitionNoLeader "PARTITION_NO_LEADER" Critical
        cause "No live node has a replica of a partition that is known to be complete. Or its leader can't open its files."
        effect "Producers can't write to it, and consumers can't read new records."
        remedy "Bring back the nodes that hold its replicas. If they will not come back, `plimsoll partition elect PARTITION --dry-run` shows what another leader may lose."
        next "plimsoll topic describe TOPIC"
        follows [SpuOffline, SpuOutOfService, SpuSuspect, VolumeMissing, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskInodes, DiskDrill]
        alert page(60, Per::Cluster, Source::State);
    PartitionBelowMinInSync "PARTITION_BELOW_MIN_IN_SYNC" Critical
        cause "A partition has fewer in-sync replicas than its topic requires."
        effect "Writes with acks=all are refused with NOT_ENOUGH_IN_SYNC."
        remedy "Bring back the nodes and disks that hold its replicas."
        next "plimsoll topic describe TOPIC"
        follows [TopicFillsDisk, SpuOffline, SpuOutOfService, SpuSuspect, VolumeMissing, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskInodes, DiskDrill, PartitionNoLeader]
        alert page(120, Per::Cluster, Source::State);
    PartitionRefuses "PARTITION_REFUSES" Critical
        cause "The leader of a partition takes no records, because its volume is full or stalled, its node lacks memory, or it needs a follower whose volume is full. No other replica has taken over."
        effect "Producers are refused, and retry until their time-out."
        remedy "Make room or memory on the leader, or on a node with another in-sync replica. The partition takes records again automatically."
        next "plimsoll topic describe TOPIC"
        follows [MemoryCritical, VolumeStalled, DiskFull, DiskHeld, DiskInodes, DiskDrill]
        alert page(120, Per::Cluster, Source::State);
    PartitionUnderReplicated "PARTITION_UNDER_REPLICATED" Degraded
        cause "A partition has fewer in-sync replicas than replicas."
        effect "The partition is served as usual, but has fewer copies than configured."
        remedy "Bring back the nodes and disks that hold its replicas; the replicas catch up automatically."
        next "plimsoll topic describe TOPIC"
        follows [TopicFillsDisk, SpuOffline, SpuOutOfService, SpuSuspect, VolumeMissing, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskInodes, DiskDrill, PartitionNoLeader, PartitionBelowMinInSync]
        alert ticket(300, Per::Volume, Source::State);
    OffsetsFewCopies "OFFSETS_FEW_COPIES" Degraded
        cause "The internal topic with the offsets of consumer groups has fewer replicas than the cluster's default: one for each storage node, at most 3."
        effect "The loss of fewer nodes than usual stops consumer groups, or loses their offsets."
        remedy "Add replicas. Groups keep working meanwhile."
        next "plimsoll topic add-replicas __offsets"
        alert ticket(600, Per::Cluster, Source::State);
    TopicFewCopies "TOPIC_FEW_COPIES" Note
        cause "A topic has fewer replicas than the cluster's default: one for each storage node, at most 3. Its creator asked for fewer, or no node has room for another, or an earlier version created it while disks were full."
        effect "Fewer full disks or lost nodes than usual stop the topic, or lose its records."
        remedy "Unless the number is intended, add replicas: to one topic, or to all such topics with --all. The disks need room for the new copies."
        next "plimsoll topic add-replicas TOPIC --dry-run"
        alert Alert::None;
    CompactionNotStarted "COMPACTION_NOT_STARTED" Note
        cause "A topic got a policy that compacts from a version that could not clean, or has only needs_keys. Its settings for cleaning may have been dropped."
        effect "It keeps every record and grows."
        remedy "Set the lags that its readers need, and then the policy again."
        next "plimsoll topic alter TOPIC --cleanup-policy POLICY --dry-run"
        alert Alert::None;
    TombstonesHeld "TOMBSTONES_HELD" Note
        cause "A replica of a compacted partition is away, full or damaged, and has not cleaned up to tombstones that have expired."
        effect "All replicas keep these tombstones, so that no deleted key comes back. Replaced values are still removed. If a disk gets short of room, they stop waiting for a replica that is out of sync, and that replica copies the partition afresh."
        remedy "Bring that replica back, or move the partition to another node."
        next "plimsoll spu describe SPU"
        alert Alert::None;
    CleaningStopped "CLEANING_STOPPED" Degraded
        cause "The cleaner of a replica has stopped, because its checks found that it would remove the wrong records."
        effect "Those records stay, and the replica is served as usual. It grows, and all replicas keep their tombstones."
        remedy "Keep a copy of the replica's directory, and report the finding as a defect. A restart of the node lets the cleaner try again. If it stops again, move the replica to another node."
        next "plimsoll spu describe SPU"
        alert ticket(60, Per::Volume, Source::Subject);
    ReplicaStopped "REPLICA_STOPPED" Critical
        cause "A replica has stopped copying from its leader, because the leader's log lacks records that are committed in the replica."
        effect "The partition has one copy less. Consumers can't read the records that the leader lacks; the stopped replica keeps them."
        remedy "Compare the records of the replicas. To keep those of the stopped replica, elect its node with --unclean. To give them up, move the replica to another node with `plimsoll partition reassign`."
        next "plimsoll partition elect PARTITION --to SPU --dry-run"
        alert page(60, Per::Volume, Source::Subject);
    RecordsLost "RECORDS_LOST" Critical
        cause "No replica of a partition has these offsets any more. Or its log may have come back shorter than it was acknowledged: after an unclean election, a power loss without syncs, the loss of its files, or from an old copy."
        effect "Consumers are notified of missing offsets, and continue after them. A shorter log gives its lost offsets to new records. The rest of the partition is served as usual."
        remedy "If an old disk or a node that held a replica still exists, bring it back: missing offsets are then fetched automatically. Otherwise write the records again from their source. The finding ends when retention has deleted the records around missing offsets, and 24 hours after a log came back shorter; until then acknowledge it with `plimsoll health mute RECORDS_LOST --for 1d`."
        next "plimsoll topic describe TOPIC"
        alert page(30, Per::Cluster, Source::AllNodes);
    ObjectsLost "OBJECTS_LOST" Critical
        cause "Objects are missing or damaged in the object store, and no disk has their records any more."
        effect "Consumers are notified, and continue after the lost offsets. The rest of the partition is served as usual."
        remedy "The log of the leader names the first object. If the bucket keeps old versions, put the objects back under their names. Make sure that no rule of the bucket expires objects. The finding also ends when retention has deleted these offsets."
        next "plimsoll topic describe TOPIC"
        alert page(30, Per::Cluster, Source::State);
    BackupBehind "BACKUP_BEHIND" Degraded
        cause "The back-up in the object store is further behind than its interval."
        effect "The cluster serves as usual. If it were lost now, more records would be lost with it than the interval allows."
        remedy "Look for a failed or slow object store, a partition without a leader, an open transaction, or paused uploads. The first back-up of large topics may take longer than the interval."
        next "plimsoll cluster object-store"
        follows [ObjectStoreFailed]
        alert ticket(30, Per::Cluster, Source::Entry);
    MirrorBehind "MIRROR_BEHIND" Degraded
        cause "A mirror has stopped a partition, is silent, stands still, has a shortfall that nobody has accepted, or is so far behind that its source may soon delete records that are not copied."
        effect "The copy gets older. If the source deletes such records, the partition stops."
        remedy "The status names the reason for each topic, and each shortfall. Make room, start the mirror again, end an open transaction, or raise the retention in the source."
        next "plimsoll mirror status"
        alert ticket(30, Per::Cluster, Source::Entry);
    RecordsSetAside "RECORDS_SET_ASIDE" Degraded
        cause "A replica had records that its leader lacks. They may have been acknowledged, because they are older than a restart of a leader or an unclean election. The replica has moved them from its log into a directory of their own."
        effect "Consumers do not get these records. The partition is served as usual."
        remedy "On that node, read them with `plimsoll log dump DIRECTORY --records`, and put those back that the topic lacks (`plimsoll log export` and `plimsoll topic import`). Then delete the directory, which ends the finding. If no node has lost data or got an old copy of it, and no election was unclean, they were never acknowledged with acks=all."
        next "plimsoll log dump DIRECTORY --records"
        alert ticket(60, Per::Volume, Source::Subject);
    ReplicaDamaged "REPLICA_DAMAGED" Degraded
        cause "A replica lacks records, because its disk lost a file or changed bytes, and the other replicas can't supply them at the moment. Or its node can't open its files."
        effect "The partition has one complete copy less. If no other replica can lead, consumers wait for these records."
        remedy "Do what the finding says: start the nodes with the other replicas and mount their disks, or make room on the disk. The replica is then filled automatically. If a disk damages records repeatedly, replace it."
        next "plimsoll disk --spu SPU"
        alert ticket(600, Per::Volume, Source::Subject);
    ReplicaRepair "REPLICA_REPAIR" Note
        cause "A replica lacked records, because its disk lost a file or changed bytes, and gets them from the other replicas."
        effect "The partition has one complete copy less until it has them all."
        remedy "Wait. If a disk damages records repeatedly, replace it."
        next "plimsoll disk --spu SPU"
        alert Alert::As(Code::ReplicaDamaged);
    UnreadRecordsDeleted "UNREAD_RECORDS_DELETED" Degraded
        cause "Records were deleted before a consumer group read them: by a limit of size or age, for lack of room, or by a client."
        effect "Its application never gets these records. Its consumers go on at the oldest record, or at the end if they are set to do so."
        remedy "Start its consumers, or add some, and raise the limits of the topic. Write the records again from their source if they matter. If nobody needs the group, delete it (`plimsoll group delete`). The finding ends within a minute after the group reads on without a loss."
        next "plimsoll group describe GROUP"
        alert ticket(30, Per::Group, Source::AllNodes);
    UnreadRecordsAtRisk "UNREAD_RECORDS_AT_RISK" Note
        cause "The records that a consumer group has not read take half of what the topic keeps, by size or by age, and the group does not catch up."
        effect "None yet. The finding says when the first unread records will be deleted."
        remedy "Start its consumers, or add some, or raise the limits of the topic. If nobody needs the group, delete it (`plimsoll group delete`)."
        next "plimsoll group describe GROUP"
        follows [UnreadRecordsDeleted]
        alert ticket(60, Per::Group, Source::AllNodes);
    GroupLag "GROUP_LAG" Note
        cause "A consumer group has not read records that are older than 15 minutes."
        effect "Its application works with old data. Records that expire before the group reads them are lost for it."
        remedy "Check that its consumers run and keep up. Add consumers, or partitions."
        next "plimsoll group describe GROUP"
        follows [UnreadRecordsDeleted, UnreadRecordsAtRisk, TopicFull, TopicNearLimit]
        alert ticket(600, Per::Group, Source::AllNodes);
    DeadLettersWait "DEAD_LETTERS_WAIT" Degraded
        cause "A share group has not been able to write its dead letters for 10 seconds. The finding names the reason."
        effect "The letters come later, and the queue goes on meanwhile. When some hundred letters of a partition wait, that partition stops. After 10 minutes, or 20 seconds on a full disk that the queue could free, it drops further dead records without a letter."
        remedy "Do what the finding says. `plimsoll group set` with errors.deadletterqueue.topic.name lets an existing topic take letters, under the permissions of the user who runs it. With an empty name, the group drops these records."
        next "plimsoll group describe GROUP"
        alert page(60, Per::Group, Source::AllNodes);
    JobsDropped "JOBS_DROPPED" Degraded
        cause "A share group has dropped records without a dead letter. They had used up their deliveries and the group has no topic for letters, or too many letters had waited for too long."
        effect "No worker has done these jobs, and none gets them again. The records stay in their topic until it deletes them."
        remedy "Find out why the workers fail. Give the group a topic for dead letters (`plimsoll group set`). To deliver the records again, stop the workers and go back with `plimsoll group reset`; that also repeats accepted records. The finding ends within a minute after the last drop."
        next "plimsoll group describe GROUP"
        alert ticket(30, Per::Group, Source::AllNodes);
    JobsRejected "JOBS_REJECTED" Note
        cause "Workers have rejected records, and their share group has no topic for dead letters."
        effect "The group has dropped these records."
        remedy "None if the workers mean to discard them. Otherwise give the group a topic for dead letters (`plimsoll group set`)."
        next "plimsoll group describe GROUP"
        alert Alert::None;
    OffsetsNearFull "OFFSETS_NEARFULL" Degraded
        cause "The offsets of consumer groups take 80 % or more of the room that they can get on a volume."
        effect "At 100 %, the first offset of a new group or partition is refused with OFFSETS_FULL. Offsets that were committed before can still be updated."
        remedy "Make room on the volume: the store then grows automatically, to 1/16 of the volume and at most 64 MiB for each partition of `__offsets`. Otherwise delete groups that are not needed (`plimsoll group delete`), or shorten offsets_retention."
        next "plimsoll group list"
        follows [SpuOffline, VolumeFailed, VolumeStalled, DiskFull]
        alert ticket(60, Per::Volume, Source::Subject);
    TransactionalIdsCrowded "TRANSACTIONAL_IDS_CROWDED" Note
        cause "The offset store of a volume takes half of the room that it can get, and transactional ids are part of that. Flink uses a new id for each checkpoint."
        effect "From two thirds on, finished ids are deleted before their 7 days are over, the oldest first. If ids take less than a quarter of the store, new ones are refused instead."
        remedy "None if your programs never use an id again after a long pause. Otherwise make room on the volume, so that the store can grow, or delete groups that are not needed."
        next "plimsoll transaction list"
        alert Alert::None;
    TransactionUndecided "TRANSACTION_UNDECIDED" Critical
        cause "A replica does not know whether a transaction has committed, because its marker may be among records that no replica has."
        effect "While this replica leads, readers of committed records skip that transaction like lost records. Other readers get it."
        remedy "If another replica has no such finding, it still knows the outcome: let it lead. Otherwise read the records without `--read-committed`, and write those again that should count. The finding ends together with RECORDS_LOST."
        next "plimsoll disk --spu SPU"
        follows [RecordsLost]
        alert Alert::As(Code::RecordsLost);
    TransactionOld "TRANSACTION_OLD" Degraded
        cause "A transaction has been open in a partition for 15 minutes or more."
        effect "Readers of committed records wait at its first record. Nothing behind that record is compacted or uploaded. Limits of size and age still apply."
        remedy "Find its producer in the list of transactions, and start that program again. Otherwise abort it with `plimsoll transaction abort ID`; a Flink job then loses the records of that checkpoint. If the list lacks it, use `--hanging TOPIC/INDEX`."
        next "plimsoll transaction list"
        alert ticket(60, Per::Cluster, Source::AllNodes);
    TransactionOpen "TRANSACTION_OPEN" Note
        cause "A transaction has been open in a partition for 10 s or more."
        effect "Readers of committed records wait at its first record. Nothing behind that record is compacted or uploaded. Limits of size and age still apply."
        remedy "None if its program commits rarely. Otherwise the transaction ends when the program starts again, or at its time-out."
        next "plimsoll transaction list"
        alert Alert::None;
    Watchdog "WATCHDOG" Degraded
        cause "A receiver does not take notifications. The alert `WATCHDOG` always fires, so that you notice when it stops arriving."
        effect "People may not be notified of faults. Once the receiver answers, it gets the present state of all alerts."
        remedy "Repair the receiver, or correct its URL in the settings of the controllers. Then run `plimsoll alert test`."
        next "plimsoll alert list"
        alert ticket(120, Per::Receiver, Source::Leader);
    ClusterHeadroom "CLUSTER_HEADROOM" Degraded
        cause "If the fullest storage node were lost, the others could not take its records and stay above their throttle marks."
        effect "None now. But after the loss of a node, the others have no room for all its replicas."
        remedy "Add a node or disks, or shorten retention."
        next "plimsoll disk"
        alert ticket(1800, Per::Cluster, Source::AllNodes);
    MoveStalled "MOVE_STALLED" Degraded
        cause "A move of replicas has copied nothing for 30 s."
        effect "The partition keeps its old replicas. The controllers cancel a move of their own and choose another target. A move that an operator began waits for its target as long as rebuild_after says."
        remedy "Start the target or make room on it, or cancel the move (`plimsoll partition reassign TOPIC/INDEX --cancel`)."
        next "plimsoll partition moves"
        alert ticket(600, Per::Cluster, Source::Leader);
    NoRoomToMove "NO_ROOM_TO_MOVE" Degraded
        cause "Replicas should leave a drained or lost node, but no other node can take them: it has the partition already, or would come too near to its marks."
        effect "The replicas that fit have moved. The drain does not end, or the partitions keep a copy less."
        remedy "Add a node or a disk, or shorten retention. The moves then go on by themselves."
        next "plimsoll partition moves"
        follows [SpuOffline]
        alert ticket(600, Per::Node, Source::Leader);
    MovesPaused "MOVES_PAUSED" Note
        cause "An operator has paused the moves that the controllers begin by themselves."
        effect "No replica leaves a full disk, a dead node or a drained node."
        remedy "Resume the moves when the work is done."
        next "plimsoll partition resume-moves"
        alert Alert::None;
    RackShared "RACK_SHARED" Degraded
        cause "Two replicas of a partition are in one rack, although another rack has none."
        effect "The loss of that rack takes both, and may stop the partition."
        remedy "The controllers move one of them as soon as the other rack has a node with room. If somebody has chosen the nodes, move it by hand, or release the partition (`plimsoll partition release TOPIC/INDEX`)."
        next "plimsoll partition moves"
        alert ticket(1800, Per::Cluster, Source::State);
    FewRacks "FEW_RACKS" Note
        cause "Two replicas of a partition are in one rack, because the cluster has fewer racks than the partition has replicas."
        effect "The loss of that rack takes both, and may stop the partition."
        remedy "Add a node in another rack, or mute this note."
        next "plimsoll spu list"
        alert Alert::None;
    ClocksDiffer "CLOCKS_DIFFER" Degraded
        cause "The wall clock of a machine differs by more than 5 minutes from most others."
        effect "The machine writes wrong dates. Records still expire at the right time. But if half of the clocks or more are wrong when all nodes start, no records expire until the clocks agree."
        remedy "Set the clock of that machine, and keep it synchronised (`timedatectl set-ntp true`). No restart is needed."
        next "plimsoll cluster health"
        alert ticket(600, Per::Server, Source::Subject);
    ClientTooOld "CLIENT_TOO_OLD" Note
        cause "Within the last 10 minutes, a Kafka client has used a version of a request that Apache Kafka 4 has dropped, too. The finding names its client id and its address."
        effect "The node closes the connection. That client can't work, and sees only an error such as EOF."
        remedy "Set the client's Kafka version to 2.1.0 or later (Telegraf: kafka_version, Sarama: Config.Version, kafka-python: api_version). If it has no such setting, upgrade or replace its library."
        next "plimsoll cluster health"
        alert Alert::None;
    NotEnforced "PERMISSIONS_NOT_ENFORCED" Note
        cause "The cluster is in the audit mode: servers note the requests that no permission allows, and serve them."
        effect "Everyone who can connect may do everything."
        remedy "Add the permissions that clients lack, then type `plimsoll acl enforce`."
        next "plimsoll acl denials"
        alert Alert::None;
    Plaintext "PLAINTEXT" Note
        cause "Other machines can reach the servers, and connections to them are not encrypted."
        effect "Everyone on the network can read, write and delete all records."
        remedy "Make certificates with `plimsoll certs`, and give each server its own: tls_ca, tls_cert and tls_key. With tls_optional this works without a stop. On a network that you trust, mute this note."
        next "plimsoll certs init"
        alert Alert::None;
}
