//! The table of all health codes. `docs/runbooks.md` and the rules for Prometheus are made from it.
//!
//! | column | content |
//! |---|---|
//! | `says` | the first line of a finding: its title and its effect. `{}` stands for those who have the problem, and `{is\|are}` follows their number |
//! | `cause`, `effect`, `remedy` | the runbook |
//! | `next` | the last line of a finding, unless its rule knows better, and the next command. The command follows a colon |
//! | `follows` | the codes that can explain it |
//! | `alert` | its alert, with the delay in seconds |

use crate::alerting::{Alert, Per, Source, page, ticket};
use crate::code::{Page, Severity, Wording, codes};

codes! {
    ControllerNoQuorum "CONTROLLER_NO_QUORUM" Critical
        says "The controllers have no leader." "Partitions are served for now, but nothing can fail over or change."
        cause "The controllers have no leader. To elect one, a majority of them must run and reach each other."
        effect "The leaders of partitions keep serving as long as their lease (9 s) and their in-sync set allow. Nothing is elected, created or deleted. Commands may show old data."
        remedy "Start the controllers that are down, or repair the network between them."
        next "Start the controllers that are down, or repair their network. To see them:" "plimsoll cluster status"
        alert Alert::None;
    ControllerDown "CONTROLLER_DOWN" Degraded
        says "{} {is|are} down." "Clients work, but the quorum tolerates fewer failures."
        cause "The leading controller has not heard from another controller for two seconds. Or a controller runs but takes no part, because its data directory was lost or replaced, or its disk failed or is full."
        effect "None yet, but the quorum tolerates fewer failures."
        remedy "Start that controller, or repair its network or its disk. If its data directory is lost, its number can't be used again: start a new controller with another number and --join, and replace the old one with it (`plimsoll controller add ID@HOST:PORT --replaces OLD`)."
        next "Start it again, or repair its network. To see the controllers:" "plimsoll cluster status"
        follows [SpuOffline, SpuSuspect]
        alert page(60, Per::Controller, Source::Leader);
    ControllerDisk "CONTROLLER_DISK" Degraded
        says "The {disk|disks} of {} {is|are} full." "No topics or replicas can be added while it leads."
        cause "The disk of a controller has too little room."
        effect "While it leads, no topics, partitions or replicas are added. Votes, elections, deletions, and changes of settings and of volume states still work."
        remedy "Make room on the disk of that controller. It recovers automatically."
        next "Free room on that disk, and the controller goes on by itself." "plimsoll cluster status"
        follows [TopicFillsDisk, DiskFull, DiskHeld, DiskNearFull]
        alert ticket(60, Per::Server, Source::Subject);
    MetadataNearFull "METADATA_NEARFULL" Degraded
        says "The metadata nearly fills the controllers' journals." "New topics will soon be refused."
        cause "The metadata takes 90 % or more of its room in the journal of a controller."
        effect "At 100 %, the controllers refuse new topics, partitions and replicas. Beyond that, the journal may overflow, which stops all changes of the cluster."
        remedy "Restart one controller after the other with a larger journal_bytes, or delete topics."
        next "Restart one controller after the other with a larger journal_bytes, or delete topics." "plimsoll cluster status"
        alert ticket(300, Per::Cluster, Source::State);
    Recovering "RECOVERING" Critical
        says "The cluster is being recovered." "Clients wait for the data that is not back yet."
        cause "The cluster takes its topics, groups or records from the back-up in the object store. The finding names the bytes and the time that are left."
        effect "Clients of the named partitions and groups wait, and retry. The store may have the only copy of these records: a lower retention or a deletion removes them for good."
        remedy "Wait. If a volume has no room, serve a large topic from the store at once (`plimsoll topic alter TOPIC --remote-storage`), or enlarge the disk. A cluster with await_recovery waits for `plimsoll cluster recover`."
        next "Wait. This finding ends when everything is back." "plimsoll cluster health"
        alert page(60, Per::Cluster, Source::AllNodes);
    BackupFound "BACKUP_FOUND" Note
        says "The object store has the back-up of another cluster." "The first topic here ends the chance to recover it."
        cause "This cluster has no topic, and its object store has the back-up of another cluster."
        effect "None. The first topic ends this note, and also the chance to recover that back-up into this cluster."
        remedy "If that cluster is lost, recover it before clients create topics."
        next "If that cluster is lost, recover it now:" "plimsoll cluster recover --take-over --dry-run"
        alert Alert::None;
    SpuOffline "SPU_OFFLINE" Critical
        says "{} {is|are} offline." "{It serves|They serve} no clients."
        cause "A storage node has sent no heartbeat for too long, or its port refuses connections."
        effect "In-sync replicas on other nodes lead its partitions, which have one copy less. A partition without such a replica is down: see PARTITION_NO_LEADER."
        remedy "Start the node again. If it will not come back, move its replicas to other nodes (`plimsoll spu drain SPU`). When it has none left, remove it (`plimsoll spu remove SPU`)."
        next "Start it again. If it is gone for good, move its replicas:" "plimsoll spu drain SPU --dry-run"
        follows [VolumeStalled]
        alert page(30, Per::Node, Source::Entry);
    SpuOutOfService "SPU_OUT_OF_SERVICE" Note
        says "{} {is|are} out of service." "{It gets|They get} no new replicas."
        cause "An operator has taken a storage node out of service, is draining it or has cordoned it."
        effect "It gets no new replicas. If it is drained or offline, other nodes serve its partitions."
        remedy "Bring it back when the work on it is done. If it is drained and will not come back, remove it (`plimsoll spu remove SPU`)."
        next "When the work on it is done, bring it back:" "plimsoll spu online SPU"
        alert Alert::None;
    SpuSuspect "SPU_SUSPECT" Degraded
        says "{} {does|do} not answer." "{Its|Their} clients may wait."
        cause "A storage node sends no heartbeats. The controllers probe it before they declare it offline."
        effect "The partitions that it leads may be slow or stop until it answers or another node leads them."
        remedy "Wait some seconds for the result, then check the node."
        next "Wait some seconds. The node then answers again, or others take over." "plimsoll cluster health"
        alert ticket(300, Per::Node, Source::State);
    SpuUnreachable "SPU_UNREACHABLE" Degraded
        says "{} can't be reached by other nodes." "Replicas can't copy from {it|them}."
        cause "A storage node sends heartbeats, but another node gets no connection to it. Or it has lost its leaderships repeatedly, because its followers got no answer in time."
        effect "Its followers fall out of sync. If too few are left, writes wait until another node leads."
        remedy "Repair the network or the firewall between the nodes that the finding names, or correct the address that the node advertises. If its link is too slow for its followers, `plimsoll spu cordon SPU` keeps leaderships from returning to it."
        next "Repair the network or the firewall between them, or correct that address." "plimsoll spu list"
        alert page(60, Per::Cluster, Source::Leader);
    MemoryLow "MEMORY_LOW" Degraded
        says "{} {is|are} short of memory." "Clients may be slower."
        cause "A storage node has little memory left. The finding names the limit that binds: the machine, a control group, or its part for producers."
        effect "The page cache forgets old records. Producers and consumers may become slower. If the part for producers is full, new producers of crowded partitions wait."
        remedy "Raise the limit, or stop other programs on the machine. For producers, raise the setting `memory`, or let programs reuse their producers. The node recovers automatically."
        next "Raise the limit, or stop other programs on the machine." "plimsoll doctor"
        follows [MemoryCritical]
        alert ticket(300, Per::Node, Source::Subject);
    MemoryCritical "MEMORY_CRITICAL" Critical
        says "{} {is|are} out of memory." "{It takes|They take} no new records."
        cause "A storage node has hardly any memory left. The finding names the limit that binds: the machine, or a control group."
        effect "It refuses new records with MEMORY_PRESSURE. Other in-sync replicas take over its leaderships. Reads, replication and committed offsets still work."
        remedy "Raise the limit, or stop other programs on the machine. The node takes records again automatically."
        next "Raise the limit, or stop other programs there, and the node goes on by itself." "plimsoll doctor"
        alert page(60, Per::Node, Source::Subject);
    OpenFiles "OPEN_FILES" Critical
        says "{} {is|are} out of connections or files." "New clients may be turned away."
        cause "A server has nearly all files and connections open that its process may open, or one of its ports turns clients away: it has used up its share of the files, or reached a limit on connections."
        effect "When none is left, it accepts no connections, and a storage node can't begin new segments or replicas."
        remedy "Raise the limit (LimitNOFILE in its unit, or `ulimit -Hn`), or the setting that the finding names, and start the server again. Find out which clients open so many connections."
        next "Raise that limit (for files: LimitNOFILE or `ulimit -Hn`), and start the server again." "plimsoll doctor"
        alert page(60, Per::Server, Source::Subject);
    CertificateExpires "CERTIFICATE_EXPIRES" Note
        says "A certificate of {} expires soon." "After that, nobody can connect there."
        cause "The certificate of a server, or of an authority above it, expires within 30 days and is in the last quarter of its time."
        effect "None yet. Once it has expired, no client or server can connect to that server."
        remedy "Renew it, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed. The certificate of an authority must be renewed in all files that have it."
        next "Renew it with `plimsoll certs server` and --force. No restart is needed." "plimsoll doctor"
        follows [CertificateEnding]
        alert ticket(600, Per::Server, Source::Subject);
    CertificateEnding "CERTIFICATE_ENDING" Degraded
        says "A certificate of {} is at its end." "Once it has expired, nobody can connect there."
        cause "The certificate of a server, or of an authority above it, expires within 3 days and is in the last twelfth of its time, or has expired."
        effect "Once it has expired, no client or server can connect to that server."
        remedy "Renew it now, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed. The certificate of an authority must be renewed in all files that have it."
        next "Renew it now with `plimsoll certs server` and --force. No restart is needed." "plimsoll doctor"
        alert page(30, Per::Server, Source::Subject);
    IssuerNoKeys "ISSUER_NO_KEYS" Critical
        says "{} {has|have} no keys of an identity provider." "Its tokens do not log in there."
        cause "A server has no key of an identity provider: it can't fetch the keys, or the provider publishes none that it can use."
        effect "No token of that issuer logs in at this server. Passwords and certificates still work."
        remedy "Repair the provider, or the network to it. If the servers need a proxy, another authority or another address, change the issuer with `plimsoll auth set-issuer`. The server tries again every 10 s."
        next "Repair the provider, or the network to it. To see its address:" "plimsoll auth show"
        alert page(60, Per::Server, Source::Subject);
    IssuerKeysOld "ISSUER_KEYS_OLD" Degraded
        says "{} can't renew the keys of an identity provider." "Tokens of new keys do not log in there."
        cause "A server can't fetch the keys of an identity provider, and uses those of an earlier fetch."
        effect "Tokens of a new key do not log in, and those of a withdrawn key still do. After a restart, the server has no keys."
        remedy "Repair the provider, or the network to it. The server tries again every 10 s."
        next "Repair the provider, or the network to it. To see its address:" "plimsoll auth show"
        alert ticket(600, Per::Server, Source::Subject);
    RevocationListUnusable "REVOCATION_LIST_UNUSABLE" Degraded
        says "{} can't use a revocation list." "Revoked certificates may still log in."
        cause "A server can't use its file tls_crl, or a list in it. Or the file lacks a list that is as new as one in use."
        effect "Certificates that were revoked lately may still log in. The former lists stay in use. With a damaged file, the server would not start."
        remedy "Put the newest list of each authority into the file. No restart is needed, except to make the server forget a list on purpose."
        next "Put the newest list of each authority into the file tls_crl. No restart is needed." "plimsoll cluster health"
        alert ticket(60, Per::Server, Source::Subject);
    RevocationListOutdated "REVOCATION_LIST_OUTDATED" Degraded
        says "A revocation list of {} is outdated." "Revoked certificates may still log in."
        cause "A revocation list of a server is past the time of its next update."
        effect "Certificates that were revoked since then still log in."
        remedy "Copy the newest list of that authority into the file tls_crl, and repair the job that should do so. No restart is needed."
        next "Put the newest list of that authority into the file tls_crl. No restart is needed." "plimsoll cluster health"
        alert ticket(600, Per::Server, Source::Subject);
    VolumeFailed "VOLUME_FAILED" Critical
        says "{A disk|Disks} of {} {has|have} failed." "{It stores|They store} nothing."
        cause "A disk returned an IO error, failed an fsync, or is not mounted. A full disk does not count as failed."
        effect "The disk accepts no writes. Its partitions have one copy less."
        remedy "The volume recovers automatically when its disk works or is mounted again. If it does not, replace the disk, start the node with the empty directory and confirm that it is a new disk (`plimsoll disk replace --spu SPU`): its replicas are filled from the other copies. Until you have a new disk, `plimsoll spu drain SPU` moves them to other nodes. To give the disk up, restart the node without its directory: the finding ends when its replicas are rebuilt."
        next "Repair the disk, and the node uses it again. Or put in an empty one, and confirm that:" "plimsoll disk replace --spu SPU --dry-run"
        follows [SpuOffline]
        alert page(30, Per::Volume, Source::Entry);
    VolumeStalled "VOLUME_STALLED" Critical
        says "{A disk|Disks} of {} {hangs|hang}." "{It serves|They serve} no clients."
        cause "A volume has made no progress for seconds, although its node answers."
        effect "Its leaderships move and its replicas leave the in-sync sets."
        remedy "Look for stuck IO on that device (dmesg, iostat)."
        next "Look for stuck IO on that device (dmesg, iostat). The node goes on when the disk answers." "plimsoll disk --spu SPU"
        alert page(30, Per::Volume, Source::Entry);
    ObjectStoreFailed "OBJECT_STORE_FAILED" Critical
        says "The object store can't be used." "Uploads wait, and so do consumers of uploaded records."
        cause "A storage node can't use the object store. The finding has the error of the store."
        effect "The back-up stands still. Topics with remote storage keep new records on their disks until those are full, and consumers wait for old records."
        remedy "Repair the store, the way to it, or the credentials. The nodes keep trying, and go on automatically. If the content of the store is gone for good, run `plimsoll cluster object-store --start-afresh`. A cluster that was started from a back-up needs `plimsoll cluster restore`."
        next "Repair the store, the network to it, or the credentials. To test them:" "plimsoll doctor"
        alert page(30, Per::Cluster, Source::Entry);
    TieringStopped "TIERING_STOPPED" Critical
        says "{} {has|have} stopped a job for the object store." "Nothing was deleted, so a disk or the store may fill."
        cause "A storage node was about to delete objects or uploaded records, but found that they do not agree with the metadata. The finding names the job and the rule."
        effect "The job has deleted nothing, and has stopped. Records or objects stay, so a disk or the object store may fill. The node serves as before."
        remedy "If the cluster was started from a back-up, stop it and run `plimsoll cluster restore`. Otherwise put back the objects that were changed, or report a bug. A restart of the node starts the job again."
        next "Put back the objects that were changed, and restart the node. A cluster that was started from a back-up needs `plimsoll cluster restore`." "plimsoll disk"
        alert page(60, Per::Node, Source::Subject);
    DiskFull "DISK_FULL" Critical
        says "The {disk|disks} of {} {is|are} full." "{It takes|They take} no new records."
        cause "A volume has less free space than its read-only mark, or a write failed with ENOSPC. The same goes for inodes."
        effect "It refuses new records with DISK_FULL. Reads, deletions and control still work. If a partition has an in-sync copy on another node, that node leads it."
        remedy "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The finding names the missing amount. With that much more, the volume recovers automatically within 2 s."
        next "Free room there. To see what would help:" "plimsoll disk plan --spu SPU"
        alert page(30, Per::Volume, Source::Entry);
    TopicFillsDisk "TOPIC_FILLS_DISK" Critical
        says "{Topic|Topics} {} {fills|fill} a disk." "{Its|Their} producers are refused; other topics work."
        cause "A volume is below its throttle mark, and a topic has grown there by more than three times the room that is left. The finding gives both figures, and names the clients."
        effect "Its producers are refused with DISK_FULL. Other producers go on. A Kafka producer that also writes other topics soon waits with all of them, unless this topic has `--kafka-on-full fail`."
        remedy "Free the room that the finding names, or give the topic a limit. The topic takes records again automatically."
        next "Limit the topic or free that room, and its producers go on by themselves. To see what would help:" "plimsoll disk plan --spu SPU"
        alert page(30, Per::Topic, Source::Entry);
    TopicFull "TOPIC_FULL" Critical
        says "{Topic|Topics} {} {is|are} full of unread records." "{Its|Their} producers are refused."
        cause "A topic keeps its unread records (`--at-limit keep-unread`), and they fill its size limit. The finding names the group that is furthest behind."
        effect "Its producers are refused with TOPIC_FULL, and retry until their time-out. No record is lost."
        remedy "Start the consumers of that group, or add some, or raise the size limit. If the group no longer needs the topic, take it out of `--wait-for-groups`, or delete its offsets (`plimsoll group delete --topic`). The topic takes records again automatically."
        next "Let that group catch up, or raise the limit. To see the limit:" "plimsoll topic describe TOPIC"
        alert page(30, Per::Topic, Source::AllNodes);
    TopicNearLimit "TOPIC_NEAR_LIMIT" Note
        says "{Topic|Topics} {} {fills|fill} with unread records." "At the limit, producers are refused."
        cause "A topic keeps its unread records (`--at-limit keep-unread`), and they take half of its size limit. The finding names the group that is furthest behind."
        effect "None yet. When they fill the limit, the topic refuses its producers."
        remedy "Start the consumers of that group, or add some, or raise the size limit. If the group no longer needs the topic, take it out of `--wait-for-groups`, or delete its offsets (`plimsoll group delete --topic`)."
        next "Let that group catch up, or raise the limit. To see the limit:" "plimsoll topic describe TOPIC"
        alert ticket(60, Per::Topic, Source::AllNodes);
    DiskNearFull "DISK_NEARFULL" Degraded
        says "The {disk|disks} of {} {is|are} nearly full." "Topics that grow much may be refused there."
        cause "A volume has passed its mark for reclaim or throttle, in bytes or in inodes."
        effect "Reclaim runs. From the throttle mark on, the volume refuses topics that grow much. Their producers go on while enough other replicas take the records."
        remedy "Make room before the volume reaches its read-only mark."
        next "Free room there. To see what would help:" "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk, SpuOffline, VolumeFailed, VolumeStalled, DiskFull]
        alert ticket(300, Per::Volume, Source::Subject);
    DiskFillsSoon "DISK_FILLS_SOON" Note
        says "The {disk|disks} of {} will soon be full." "Producers work until then."
        cause "A volume still has room, but by its forecast it will be full within 4 hours."
        effect "None yet."
        remedy "Limit the topics that grow, or add room."
        next "Limit what grows, or add room. To see what would help:" "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk]
        alert Alert::As(Code::DiskNearFull);
    ReclaimBlocked "RECLAIM_BLOCKED" Degraded
        says "{} may delete no more records." "{Its disk stays|Their disks stay} short of room."
        cause "A volume is short of space, and retention and the topics do not allow enough records to be deleted."
        effect "It continues to fill until it refuses new records."
        remedy "Shorten retention, delete a topic, or make room. `plimsoll disk plan` names the records that stay, and the reason."
        next "Free room there. To see what would help:" "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk, SpuOffline, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskNearFull]
        alert ticket(300, Per::Volume, Source::Subject);
    ReclaimCannotKeepUp "RECLAIM_CANNOT_KEEP_UP" Degraded
        says "The {disk|disks} of {} will be full within hours." "Producers work until then."
        cause "A volume is below its mark of reclaim, and by its forecast it will be full within 4 hours."
        effect "The topics that grow most will be refused, or all once the volume is full."
        remedy "Slow the writers down, add a node, or make room."
        next "Limit what grows, or add room. To see what would help:" "plimsoll disk plan --spu SPU"
        follows [TopicFillsDisk, DiskFull, DiskNearFull]
        alert page(30, Per::Volume, Source::Subject);
    DiskHeld "DISK_HELD" Degraded
        says "The {disk|disks} of {} {was|were} full too often." "{It takes|They take} no new records for now."
        cause "A volume has room again, but filled and recovered too often recently. A hold prevents more flapping."
        effect "It refuses new records until the hold ends."
        remedy "Wait until the hold ends. Find out why free space goes up and down."
        next "Wait until the hold ends, and find the program that fills the disk again and again." "plimsoll disk --spu SPU"
        alert ticket(30, Per::Volume, Source::Subject);
    DiskUnknown "DISK_UNKNOWN" Degraded
        says "The free space of {} is not known." "A full disk may be noticed late."
        cause "The free space of a volume was not measured recently, or a node has sent no heartbeat for seconds."
        effect "The figures are old. Unknown space never counts as free."
        remedy "Check whether the mount hangs, and whether the node runs."
        next "Check whether the mount hangs, and whether the node runs." "plimsoll disk --spu SPU"
        follows [SpuOffline, SpuSuspect, VolumeStalled]
        alert ticket(300, Per::Volume, Source::State);
    DiskBorrowed "DISK_BORROWED" Note
        says "{} {uses|use} the reserve of a disk." "Producers may be refused when that ends."
        cause "An operator has lowered the read-only mark of a volume for some time."
        effect "The volume accepts records with less room in reserve. The mark rises again automatically."
        remedy "Make room before the mark rises again."
        next "Free room before then. To see what would help:" "plimsoll disk plan --spu SPU"
        alert Alert::None;
    DiskDrill "DISK_DRILL" Note
        says "A drill runs on {}." "A disk only pretends to be short of room."
        cause "A drill runs: a volume behaves as if it were short of space."
        effect "As for a volume at that level, but no space is used and nothing is deleted. The drill ends automatically."
        remedy "Wait, or end it with `plimsoll disk drill --end`."
        next "Wait, or end the drill:" "plimsoll disk drill --spu SPU --end"
        alert Alert::As(Code::DiskNearFull);
    PartitionNoLeader "PARTITION_NO_LEADER" Critical
        says "{A partition has|Partitions have} no leader." "Clients of {} wait."
        cause "No live node has a replica of a partition that is known to be complete. Or its leader can't open its files."
        effect "Producers can't write to it, and consumers can't read new records."
        remedy "Bring back the nodes that hold its replicas. If they will not come back, `plimsoll partition elect PARTITION --dry-run` shows what another leader may lose."
        next "Bring back the nodes that hold the replicas. To see them:" "plimsoll topic describe TOPIC"
        follows [SpuOffline, SpuOutOfService, SpuSuspect, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskDrill]
        alert page(60, Per::Cluster, Source::State);
    PartitionBelowMinInSync "PARTITION_BELOW_MIN_IN_SYNC" Critical
        says "{A partition has|Partitions have} too few replicas in sync." "Producers of {} are refused; consumers work."
        cause "A partition has fewer in-sync replicas than its topic requires."
        effect "Writes with acks=all are refused with NOT_ENOUGH_IN_SYNC."
        remedy "Bring back the nodes and disks that hold its replicas."
        next "Bring back the nodes that hold the other replicas. To see them:" "plimsoll topic describe TOPIC"
        follows [TopicFillsDisk, SpuOffline, SpuOutOfService, SpuSuspect, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskDrill, SpuUnreachable, PartitionNoLeader]
        alert page(120, Per::Cluster, Source::State);
    PartitionRefuses "PARTITION_REFUSES" Critical
        says "{A partition takes|Partitions take} no records." "Producers of {} are refused; consumers work."
        cause "The leader of a partition takes no records, because its volume is full or stalled, its node lacks memory, or it needs a follower whose volume is full. No other replica has taken over."
        effect "Producers are refused, and retry until their time-out."
        remedy "Make room or memory on the leader, or on a node with another in-sync replica. The partition takes records again automatically."
        next "Free room or memory on that node, and producers go on by themselves." "plimsoll topic describe TOPIC"
        follows [MemoryCritical, VolumeStalled, DiskFull, DiskHeld, DiskDrill]
        alert page(120, Per::Cluster, Source::State);
    PartitionUnderReplicated "PARTITION_UNDER_REPLICATED" Degraded
        says "{A partition lacks|Partitions lack} a copy." "Clients of {} work, with fewer copies."
        cause "A partition has fewer in-sync replicas than replicas."
        effect "The partition is served as usual, but has fewer copies than configured."
        remedy "Bring back the nodes and disks that hold its replicas; the replicas catch up automatically."
        next "The replicas catch up by themselves if their nodes run. To see them:" "plimsoll topic describe TOPIC"
        follows [TopicFillsDisk, SpuOffline, SpuOutOfService, SpuSuspect, VolumeFailed, VolumeStalled, DiskFull, DiskHeld, DiskDrill, SpuUnreachable, PartitionNoLeader, PartitionBelowMinInSync]
        alert ticket(300, Per::Volume, Source::State);
    OffsetsFewCopies "OFFSETS_FEW_COPIES" Degraded
        says "The offsets of groups have too few copies." "A lost node can stop groups, or lose their offsets."
        cause "The internal topic with the offsets of consumer groups has fewer replicas than the cluster's default: one for each storage node, at most 3."
        effect "The loss of fewer nodes than usual stops consumer groups, or loses their offsets."
        remedy "Add replicas. Groups keep working meanwhile."
        next "Add replicas:" "plimsoll topic add-replicas __offsets"
        alert ticket(600, Per::Cluster, Source::State);
    TopicFewCopies "TOPIC_FEW_COPIES" Note
        says "{Topic|Topics} {} {has|have} few independent copies." "Fewer failures than usual can stop {it|them}."
        cause "A topic has fewer replicas than the cluster's default: one for each storage node, at most 3. Its creator asked for fewer, or no node has room for another, or an earlier version created it while disks were full. Or two replicas of a partition are in one rack, because the cluster has too few racks."
        effect "Fewer full disks or lost nodes than usual stop the topic, or lose its records."
        remedy "Unless the number is intended, add replicas: to one topic, or to all such topics with --all. The disks need room for the new copies. If replicas share a rack, add a node in another rack."
        next "Unless that is intended, add replicas:" "plimsoll topic add-replicas TOPIC --dry-run"
        alert Alert::None;
    CompactionNotStarted "COMPACTION_NOT_STARTED" Note
        says "{Topic|Topics} {} {is|are} not cleaned." "{It keeps|They keep} every record."
        cause "A topic got a policy that compacts from a version that could not clean, or has only needs_keys. Its settings for cleaning may have been dropped."
        effect "It keeps every record and grows."
        remedy "Set the lags that its readers need, and then the policy again."
        next "Set the lags that the readers need, and then the policy again:" "plimsoll topic alter TOPIC --cleanup-policy POLICY --dry-run"
        alert Alert::None;
    CleaningStopped "CLEANING_STOPPED" Degraded
        says "The cleaner of a replica on {} has stopped." "The replica is served, and grows."
        cause "The cleaner of a replica has stopped, because its checks found that it would remove the wrong records."
        effect "Those records stay, and the replica is served as usual. It grows, and all replicas keep their tombstones."
        remedy "Keep a copy of the replica's directory, and report the finding as a defect. A restart of the node lets the cleaner try again. If it stops again, move the replica to another node."
        next "Keep a copy of the replica's directory, report this as a defect, and restart the node." "plimsoll spu describe SPU"
        alert ticket(60, Per::Volume, Source::Subject);
    ReplicaStopped "REPLICA_STOPPED" Critical
        says "A replica on {} has records that its leader lacks." "Consumers can't read them."
        cause "A replica has stopped copying from its leader, because the leader's log lacks records that are committed in the replica."
        effect "The partition has one copy less. Consumers can't read the records that the leader lacks; the stopped replica keeps them."
        remedy "Compare the records of the replicas. To keep those of the stopped replica, elect its node with --unclean. To give them up, move the replica to another node with `plimsoll partition reassign`."
        next "To keep them, let that replica lead. To give them up, move it to another node. To compare:" "plimsoll partition elect PARTITION --to SPU --dry-run"
        alert page(60, Per::Volume, Source::Subject);
    RecordsLost "RECORDS_LOST" Critical
        says "Records of {} are lost, or may be." "Consumers do not get them."
        cause "No replica of a partition has these offsets any more. Or its log may have come back shorter than it was acknowledged: after an unclean election, a power loss without syncs, the loss of its files, or from an old copy."
        effect "Consumers are notified of missing offsets, and continue after them. A shorter log gives its lost offsets to new records. The rest of the partition is served as usual. Readers of committed records also skip a transaction whose marker may be lost."
        remedy "If an old disk or a node that held a replica still exists, bring it back: missing offsets are then fetched automatically. Otherwise write the records again from their source. The finding ends when retention has deleted the records around missing offsets, and 24 hours after a log came back shorter; until then acknowledge it with `plimsoll health mute RECORDS_LOST --for 1d`."
        next "Bring back an old disk that has them, or write them again. To acknowledge the loss: plimsoll health mute RECORDS_LOST --for 1d" "plimsoll topic describe TOPIC"
        alert page(30, Per::Cluster, Source::AllNodes);
    ObjectsLost "OBJECTS_LOST" Critical
        says "The object store has lost records of {}." "Consumers do not get them."
        cause "Objects are missing or damaged in the object store, and no disk has their records any more."
        effect "Consumers are notified, and continue after the lost offsets. The rest of the partition is served as usual."
        remedy "The log of the leader names the first object. If the bucket keeps old versions, put the objects back under their names. Make sure that no rule of the bucket expires objects. The finding also ends when retention has deleted these offsets."
        next "Put the objects back from the bucket's old versions. The log of the leader names the first." "plimsoll topic describe TOPIC"
        alert page(30, Per::Cluster, Source::State);
    BackupBehind "BACKUP_BEHIND" Degraded
        says "The back-up is behind." "The loss of the cluster would lose more records than planned."
        cause "The back-up in the object store is further behind than its interval."
        effect "The cluster serves as usual. If it were lost now, more records would be lost with it than the interval allows."
        remedy "Look for a failed or slow object store, a partition without a leader, an open transaction, or paused uploads. The first back-up of large topics may take longer than the interval."
        next "Look for a slow store, an open transaction or paused uploads:" "plimsoll cluster object-store"
        follows [ObjectStoreFailed]
        alert ticket(30, Per::Cluster, Source::Entry);
    MirrorBehind "MIRROR_BEHIND" Degraded
        says "The mirror is behind." "The copy gets older."
        cause "A mirror has stopped a partition, is silent, stands still, has a shortfall that nobody has accepted, or is so far behind that its source may soon delete records that are not copied."
        effect "The copy gets older. If the source deletes such records, the partition stops."
        remedy "The status names the reason for each topic, and each shortfall. Make room, start the mirror again, end an open transaction, or raise the retention in the source."
        next "To see the reason and the way out for each topic:" "plimsoll mirror status"
        alert ticket(30, Per::Cluster, Source::Entry);
    RecordsSetAside "RECORDS_SET_ASIDE" Degraded
        says "{} {has|have} set records aside that a leader lacks." "Consumers do not get them."
        cause "A replica had records that its leader lacks. They may have been acknowledged, because they are older than a restart of a leader or an unclean election. The replica has moved them from its log into a directory of their own."
        effect "Consumers do not get these records. The partition is served as usual."
        remedy "On that node, read them with `plimsoll log dump DIRECTORY --records`, and put those back that the topic lacks (`plimsoll log export` and `plimsoll topic import`). Then delete the directory, which ends the finding. If no node has lost data or got an old copy of it, and no election was unclean, they were never acknowledged with acks=all."
        next "Put back those that you need, and delete the directory. To read them:" "plimsoll log dump DIRECTORY --records"
        alert ticket(60, Per::Volume, Source::Subject);
    ReplicaDamaged "REPLICA_DAMAGED" Degraded
        says "A replica on {} is damaged." "Its partition has one complete copy less."
        cause "A replica lacks records, because its disk lost a file or changed bytes. Or its node can't open its files."
        effect "The partition has one complete copy less. If no other replica can lead, consumers wait for these records."
        remedy "The replica is filled automatically from the others. If the finding names an obstacle, start their nodes and mount their disks, or make room on the disk. If a disk damages records repeatedly, replace it."
        next "Start the nodes with the other replicas, and free room if it is short. The repair goes on by itself." "plimsoll disk --spu SPU"
        alert ticket(600, Per::Volume, Source::Subject);
    UnreadRecordsDeleted "UNREAD_RECORDS_DELETED" Degraded
        says "{Group|Groups} {} {has|have} lost records." "The consumers never get them."
        cause "Records were deleted before a consumer group read them: by a limit of size or age, for lack of room, or by a client."
        effect "Its application never gets these records. Its consumers go on at the oldest record, or at the end if they are set to do so."
        remedy "Start its consumers, or add some, and raise the limits of the topic. Write the records again from their source if they matter. If nobody needs the group, delete it (`plimsoll group delete`). The finding ends within a minute after the group reads on without a loss."
        next "Start or add consumers, or raise the limits of the topic. To see the group:" "plimsoll group describe GROUP"
        alert ticket(30, Per::Group, Source::AllNodes);
    UnreadRecordsAtRisk "UNREAD_RECORDS_AT_RISK" Note
        says "{Group|Groups} {} {does|do} not catch up." "Unread records will be deleted."
        cause "The records that a consumer group has not read take half of what the topic keeps, by size or by age, and the group does not catch up."
        effect "None yet. The finding says when the first unread records will be deleted."
        remedy "Start its consumers, or add some, or raise the limits of the topic. If nobody needs the group, delete it (`plimsoll group delete`)."
        next "Start or add consumers, or raise the limits of the topic. To see the group:" "plimsoll group describe GROUP"
        follows [PartitionBelowMinInSync, ObjectStoreFailed, TransactionOld, DeadLettersWait, UnreadRecordsDeleted]
        alert ticket(60, Per::Group, Source::AllNodes);
    GroupLag "GROUP_LAG" Note
        says "{Group|Groups} {} {is|are} behind." "The consumers work with old data."
        cause "A consumer group has not read records that are older than 15 minutes."
        effect "Its application works with old data. Records that expire before the group reads them are lost for it."
        remedy "Check that its consumers run and keep up. Add consumers, or partitions."
        next "Start or add consumers. To see the group:" "plimsoll group describe GROUP"
        follows [PartitionBelowMinInSync, ObjectStoreFailed, TransactionOld, DeadLettersWait, UnreadRecordsDeleted, UnreadRecordsAtRisk, TopicFull, TopicNearLimit]
        alert ticket(600, Per::Group, Source::AllNodes);
    DeadLettersWait "DEAD_LETTERS_WAIT" Degraded
        says "{Group|Groups} {} can't write dead letters." "The queue stops when many wait."
        cause "A share group has not been able to write its dead letters for 10 seconds. The finding names the reason."
        effect "The letters come later, and the queue goes on meanwhile. When some hundred letters of a partition wait, that partition stops. After 10 minutes, or 20 seconds on a full disk that the queue could free, it drops further dead records without a letter."
        remedy "Do what the finding says. `plimsoll group set` with errors.deadletterqueue.topic.name lets an existing topic take letters, under the permissions of the user who runs it. With an empty name, the group drops these records."
        next "Remove that obstacle, or give the group another topic for letters. To see its settings:" "plimsoll group describe GROUP"
        alert page(60, Per::Group, Source::AllNodes);
    JobsDropped "JOBS_DROPPED" Degraded
        says "{Group|Groups} {} {has|have} dropped jobs." "No worker gets them again."
        cause "A share group has dropped records without a dead letter. They had used up their deliveries and the group has no topic for letters, or too many letters had waited for too long."
        effect "No worker has done these jobs, and none gets them again. The records stay in their topic until it deletes them."
        remedy "Find out why the workers fail. Give the group a topic for dead letters (`plimsoll group set`). To deliver the records again, stop the workers and go back with `plimsoll group reset`; that also repeats accepted records. The finding ends within a minute after the last drop."
        next "Find out why the workers fail, and give the group a topic for dead letters. To see its settings:" "plimsoll group describe GROUP"
        alert ticket(30, Per::Group, Source::AllNodes);
    OffsetsNearFull "OFFSETS_NEARFULL" Degraded
        says "The offsets of groups nearly fill their room on {}." "New groups will be refused."
        cause "The offsets of consumer groups take 80 % or more of the room that they can get on a volume."
        effect "At 100 %, the first offset of a new group or partition is refused with OFFSETS_FULL. Offsets that were committed before can still be updated."
        remedy "Make room on the volume: the store then grows automatically, to 1/16 of the volume and at most 64 MiB for each partition of `__offsets`. Otherwise delete groups that are not needed (`plimsoll group delete`), or shorten offsets_retention."
        next "Free room on the disk, or delete groups that are not needed. To see them:" "plimsoll group list"
        follows [SpuOffline, VolumeFailed, VolumeStalled, DiskFull]
        alert ticket(60, Per::Volume, Source::Subject);
    TransactionOld "TRANSACTION_OLD" Degraded
        says "A transaction does not end." "Readers of committed records wait behind it."
        cause "A transaction has been open in a partition for 15 minutes or more."
        effect "Readers of committed records wait at its first record. Nothing behind that record is compacted or uploaded. Limits of size and age still apply."
        remedy "Find its producer in the list of transactions, and start that program again. Otherwise abort it with `plimsoll transaction abort ID`; a Flink job then loses the records of that checkpoint. If the list lacks it, use `--hanging TOPIC/INDEX`."
        next "Start its producer again, or abort it. To find it:" "plimsoll transaction list"
        alert ticket(60, Per::Cluster, Source::AllNodes);
    TransactionOpen "TRANSACTION_OPEN" Note
        says "A transaction is open." "Readers of committed records wait behind it."
        cause "A transaction has been open in a partition for 10 s or more."
        effect "Readers of committed records wait at its first record. Nothing behind that record is compacted or uploaded. Limits of size and age still apply."
        remedy "None if its program commits rarely. Otherwise the transaction ends when the program starts again, or at its time-out."
        next "It ends when its producer commits or starts again, or at its time-out. To find it:" "plimsoll transaction list"
        alert Alert::None;
    Watchdog "WATCHDOG" Degraded
        says "{Receiver|Receivers} {} {takes|take} no notifications." "People may not hear of faults."
        cause "A receiver does not take notifications. The alert `WATCHDOG` always fires, so that you notice when it stops arriving."
        effect "People may not be notified of faults. Once the receiver answers, it gets the present state of all alerts."
        remedy "Repair the receiver, or correct its URL in the settings of the controllers. Then run `plimsoll alert test`."
        next "Repair the receiver, or correct its URL. To test it:" "plimsoll alert test"
        alert ticket(120, Per::Receiver, Source::Leader);
    MoveStalled "MOVE_STALLED" Degraded
        says "{A move of replicas stands|Moves of replicas stand} still." "The old replicas stay."
        cause "A move of replicas has copied nothing for 30 s."
        effect "The partition keeps its old replicas. The controllers cancel a move of their own and choose another target. A move that an operator began waits for its target as long as rebuild_after says."
        remedy "Start the target or make room on it, or cancel the move (`plimsoll partition reassign TOPIC/INDEX --cancel`)."
        next "Start the target, free room on it, or cancel the move. To see it:" "plimsoll partition moves"
        alert ticket(600, Per::Cluster, Source::Leader);
    NoRoomToMove "NO_ROOM_TO_MOVE" Degraded
        says "The replicas of {} fit on no other node." "They stay where they are."
        cause "Replicas should leave a drained or lost node, but no other node can take them: it has the partition already, or would come too near to its marks."
        effect "The replicas that fit have moved. The drain does not end, or the partitions keep a copy less."
        remedy "Add a node or a disk, or shorten retention. The moves then go on by themselves."
        next "Add that room or node, and the moves go on by themselves. To see them:" "plimsoll partition moves"
        follows [SpuOffline]
        alert ticket(600, Per::Node, Source::Leader);
    MovesPaused "MOVES_PAUSED" Note
        says "Automatic moves are paused." "No replica leaves a full disk or a dead node."
        cause "An operator has paused the moves that the controllers begin by themselves."
        effect "No replica leaves a full disk, a dead node or a drained node."
        remedy "Resume the moves when the work is done."
        next "When the work is done, resume them:" "plimsoll partition resume-moves"
        alert Alert::None;
    RackShared "RACK_SHARED" Degraded
        says "Replicas of {} share a rack." "The loss of that rack may stop a partition."
        cause "Two replicas of a partition are in one rack, although another rack has none."
        effect "The loss of that rack takes both, and may stop the partition."
        remedy "The controllers move one of them as soon as the other rack has a node with room. If somebody has chosen the nodes, move it by hand, or release the partition (`plimsoll partition release TOPIC/INDEX`)."
        next "They move by themselves when another rack has room. To see why they wait:" "plimsoll partition moves"
        alert ticket(1800, Per::Cluster, Source::State);
    ClocksDiffer "CLOCKS_DIFFER" Degraded
        says "The {clock|clocks} of {} {is|are} wrong." "Logs and events get wrong dates."
        cause "The wall clock of a machine differs by more than 5 minutes from most others."
        effect "The machine writes wrong dates. Records still expire at the right time. But if half of the clocks or more are wrong when all nodes start, no records expire until the clocks agree."
        remedy "Set the clock of that machine, and keep it synchronised (`timedatectl set-ntp true`). No restart is needed."
        next "Set the clock, and keep it synchronised (`timedatectl set-ntp true`). No restart is needed." "plimsoll cluster health"
        alert ticket(600, Per::Server, Source::Subject);
    ClientTooOld "CLIENT_TOO_OLD" Note
        says "A Kafka client of {} is too old." "The node closes its connections."
        cause "Within the last 10 minutes, a Kafka client has used a version of a request that Apache Kafka 4 has dropped, too. The finding names its client id and its address."
        effect "The node closes the connection. That client can't work, and sees only an error such as EOF."
        remedy "Set the client's Kafka version to 2.1.0 or later (Telegraf: kafka_version, Sarama: Config.Version, kafka-python: api_version). If it has no such setting, upgrade or replace its library."
        next "Set the client's Kafka version to 2.1.0 or later, or upgrade its library." "plimsoll cluster health"
        alert Alert::None;
    NotEnforced "PERMISSIONS_NOT_ENFORCED" Note
        says "Permissions are not enforced." "Everyone who can connect may do everything."
        cause "The cluster is in the audit mode: servers note the requests that no permission allows, and serve them."
        effect "Everyone who can connect may do everything."
        remedy "Add the permissions that clients lack, then type `plimsoll acl enforce`."
        next "Add the permissions that clients lack, then run `plimsoll acl enforce`. To see them:" "plimsoll acl denials"
        alert Alert::None;
    Plaintext "PLAINTEXT" Note
        says "Connections are not encrypted." "Everyone on the network can read, write and delete records."
        cause "Other machines can reach the servers, and connections to them are not encrypted."
        effect "Everyone on the network can read, write and delete all records."
        remedy "Make certificates with `plimsoll certs`, and give each server its own: tls_ca, tls_cert and tls_key. With tls_optional this works without a stop. On a network that you trust, mute this note."
        next "On a network that you trust, mute this note. Otherwise make certificates:" "plimsoll certs init"
        alert Alert::None;
}
