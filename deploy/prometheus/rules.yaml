# Alerts for a Plimsoll cluster. Most have a health code that `plimsoll health explain CODE` describes.
# The name of the scrape job must contain "plimsoll", and all servers of a cluster need the same label `cluster`; see
# prometheus.yaml.
#
# Two principles shape the rules:
#
# - Silence resolves nothing. The label `from` says which servers tell about an alert. While they are silent, the alert
#   is in `plimsoll:unconfirmed`, which keeps it firing.
# - One fault notifies once. An alert does not begin while its cause is active. If it fired before, it goes on.
#
# The order matters: a rule sees the results of the rules above it.
groups:
  - name: plimsoll
    rules:
      # The alerts of a cluster that has vanished never end by themselves. If you remove a cluster, enter its name here.
      - record: plimsoll:removed
        expr: vector(1)
        labels: { cluster: name-of-a-removed-cluster }

      - record: plimsoll:up
        expr: up{job=~".*plimsoll.*"}

      # Controllers that know the present state. A controller that is cut off still shows an old one.
      - record: plimsoll:informed
        expr: plimsoll_raft_has_leader == 1

      - record: plimsoll:unconfirmed
        expr: |
          (
            (ALERTS{alertstate="firing", from="controllers"} unless on (cluster) plimsoll:informed)
            or (ALERTS{alertstate="firing", from="leader"} unless on (cluster) plimsoll_raft_leads == 1)
            or (ALERTS{alertstate="firing", from="server"} and on (cluster, instance) plimsoll:up == 0)
            or (ALERTS{alertstate="firing", from="all"} and on (cluster) plimsoll:up == 0)
            or (ALERTS{alertstate="firing", from=~"server|all"} unless on (cluster) plimsoll:up)
            or (
              ALERTS{alertstate="firing", from="all"}
              and on (cluster) (plimsoll_spu_online unless on (cluster, spu) plimsoll_spu_ready)
            )
            or (
              # The alerts of a node end when the node is removed from the cluster.
              ALERTS{alertstate="firing", from="node"} unless on (cluster, spu) plimsoll_spu_ready
              and on (cluster, spu) plimsoll_spu_online
            )
            or (
              ALERTS{alertstate="firing", from="node"} unless on (cluster, spu) plimsoll_spu_ready
              unless on (cluster) plimsoll:informed
            )
            or (
              ALERTS{alertstate="firing", from="node"}
              and on (cluster, spu, volume) plimsoll_volume_missing + plimsoll_volume_unknown > 0
            )
          )
          unless on (cluster) plimsoll:removed

      # Nodes and volumes that the controllers have taken out of service.
      - record: plimsoll:fault
        expr: |
          label_replace(
            label_replace(
              max by (cluster, code, subject) (plimsoll_alert and on (cluster, instance) plimsoll:informed),
              "spu", "$1", "subject", "spu ([0-9]+).*"
            ),
            "volume", "$1", "subject", "spu [0-9]+ (.+)"
          )

      - alert: PlimsollNoQuorum
        expr: |
          max by (cluster) (last_over_time(plimsoll:up[1h]))
          unless on (cluster) plimsoll:informed
          unless on (cluster) plimsoll:removed
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollNoQuorum"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: CONTROLLER_NO_QUORUM, from: controllers }
        annotations:
          summary: "No controller leads, or Prometheus reaches none that knows the leader"
          remedy: "Start the controllers that are down, or repair the network between them."
          next: "plimsoll cluster status"

      - alert: PlimsollNotScraped
        expr: absent(plimsoll:up) unless on () ALERTS{alertname="PlimsollNoQuorum"}
        for: 5m
        keep_firing_for: 1m
        labels: { severity: page, kind: fault }
        annotations:
          summary: "Prometheus knows no server of Plimsoll"
          remedy: "Add the servers to a scrape job whose name contains `plimsoll`."
          next: "plimsoll cluster status"

      - alert: PlimsollControllerDown
        expr: |
          max by (cluster, controller) (plimsoll_raft_peer_reachable and on (cluster, instance) plimsoll_raft_leads == 1) == 0
          or max by (cluster, controller) (plimsoll:unconfirmed{alertname="PlimsollControllerDown"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: CONTROLLER_DOWN, from: leader }
        annotations:
          summary: "Controller {{ $labels.controller }} is down, cut off or has failed"
          remedy: "Start that controller, or repair its network. If its data directory is lost, its number can't be used again: start a new controller with another number and --join, and replace the old one with it (`plimsoll controller add ID@HOST:PORT --replaces OLD`)."
          next: "plimsoll cluster status"

      - alert: PlimsollControllerDisk
        expr: |
          min by (cluster, instance) (plimsoll_controller_disk_room) == 0
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollControllerDisk"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: ticket, kind: warning, code: CONTROLLER_DISK, from: server }
        annotations:
          summary: "The disk of the controller {{ $labels.instance }} has too little room"
          remedy: "Make room on the disk of that controller. It recovers automatically."
          next: "plimsoll cluster status"

      - alert: PlimsollSpuOffline
        expr: |
          max by (cluster, subject, spu) (plimsoll:fault{code="SPU_OFFLINE"})
          or max by (cluster, subject, spu) (plimsoll:unconfirmed{alertname="PlimsollSpuOffline"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: SPU_OFFLINE, from: controllers }
        annotations:
          summary: "{{ $labels.subject }} is offline"
          remedy: "Start the node again. If it will not come back, move its replicas to other nodes (`plimsoll spu drain SPU`). When it has none left, remove it (`plimsoll spu remove SPU`)."
          next: "plimsoll spu list"

      - alert: PlimsollDiskFull
        expr: |
          max by (cluster, subject, spu, volume) (plimsoll:fault{code="DISK_FULL"})
          or max by (cluster, subject, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollDiskFull"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: DISK_FULL, from: controllers }
        annotations:
          summary: "{{ $labels.subject }} is full and refuses producers"
          remedy: "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The volume recovers automatically within 2 s."
          next: "plimsoll disk plan --spu {{ $labels.spu }}"

      - alert: PlimsollVolumeStalled
        expr: |
          max by (cluster, subject, spu, volume) (plimsoll:fault{code="VOLUME_STALLED"})
          unless on (cluster, spu) (
            ALERTS{alertname="PlimsollSpuOffline"}
            unless on (cluster, spu) ALERTS{alertname="PlimsollVolumeStalled", alertstate="firing"}
          )
          or max by (cluster, subject, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollVolumeStalled"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: VOLUME_STALLED, from: controllers }
        annotations:
          summary: "{{ $labels.subject }} makes no progress"
          remedy: "Look for stuck IO on that device (dmesg, iostat)."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollVolumeFailed
        expr: |
          max by (cluster, subject, spu, volume) (plimsoll:fault{code="VOLUME_FAILED"})
          unless on (cluster, spu) (
            ALERTS{alertname="PlimsollSpuOffline"}
            unless on (cluster, spu) ALERTS{alertname="PlimsollVolumeFailed", alertstate="firing"}
          )
          or max by (cluster, subject, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollVolumeFailed"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: VOLUME_FAILED, from: controllers }
        annotations:
          summary: "{{ $labels.subject }} has failed"
          remedy: "The volume recovers automatically when its disk works again. If it does not, replace the disk, start the node with the empty directory and confirm that it is a new disk (`plimsoll disk replace --spu SPU`): its replicas are filled from the other copies. Until you have a new disk, `plimsoll spu drain SPU` moves them to other nodes. To give the disk up, restart the node without its directory: the finding ends when its replicas are rebuilt."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollObjectStoreFailed
        expr: |
          max by (cluster, subject) (plimsoll:fault{code="OBJECT_STORE_FAILED"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollObjectStoreFailed"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: OBJECT_STORE_FAILED, from: controllers }
        annotations:
          summary: "Storage nodes can't use {{ $labels.subject }}"
          remedy: "Repair the store, the way to it, or the credentials. The nodes keep trying, and go on automatically. A cluster that was started from a back-up needs `plimsoll cluster restore`."
          next: "plimsoll doctor"

      - alert: PlimsollBackupBehind
        expr: |
          max by (cluster, subject) (plimsoll:fault{code="BACKUP_BEHIND"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollBackupBehind"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: ticket, kind: fault, code: BACKUP_BEHIND, from: controllers }
        annotations:
          summary: "The back-up in the object store is further behind than its interval"
          remedy: "Look for a failed or slow object store, a partition without a leader, an open transaction, or paused uploads. The first back-up of large topics may take longer than the interval."
          next: "plimsoll cluster object-store"

      - alert: PlimsollMirrorBehind
        expr: |
          max by (cluster, subject) (plimsoll:fault{code="MIRROR_BEHIND"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollMirrorBehind"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: ticket, kind: fault, code: MIRROR_BEHIND, from: controllers }
        annotations:
          summary: "A mirror has stopped, or its source may soon delete records that are not copied"
          remedy: "Make room, start the mirror again, or raise the retention in the source. The status names the reason for each topic."
          next: "plimsoll mirror status"

      - alert: PlimsollTopicFillsDisk
        expr: |
          max by (cluster, subject) (plimsoll:fault{code="TOPIC_FILLS_DISK"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollTopicFillsDisk"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: TOPIC_FILLS_DISK, from: controllers }
        annotations:
          summary: "Storage nodes refuse {{ $labels.subject }}, which fills their disks"
          remedy: "Stop or slow its producers, and give the topic a limit or delete it. Or make room. The topic takes records again automatically."
          next: "plimsoll cluster health"

      - record: plimsoll:out_of_sync
        expr: max by (cluster, spu, volume) (plimsoll_replicas_out_of_sync and on (cluster, instance) plimsoll:informed) > 0

      # Nodes and volumes that have an alert of their own.
      - record: plimsoll:out_of_service
        expr: |
          max by (cluster, spu, volume) (
            ALERTS{alertname=~"Plimsoll(SpuOffline|DiskFull|VolumeStalled|VolumeFailed)"}
            or (plimsoll:out_of_sync and on (cluster, spu) ALERTS{alertname="PlimsollSpuOffline"})
          )

      # Clusters in which these alerts explain every missing copy.
      - record: plimsoll:explained
        expr: |
          max by (cluster) (plimsoll:out_of_service)
          unless on (cluster) (plimsoll:out_of_sync unless on (cluster, spu, volume) plimsoll:out_of_service)

      - alert: PlimsollNoLeader
        expr: |
          max by (cluster) (plimsoll_partitions_without_leader and on (cluster, instance) plimsoll:informed) > 0
          unless on (cluster) (
            plimsoll:explained
            unless on (cluster) ALERTS{alertname="PlimsollNoLeader", alertstate="firing"}
          )
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollNoLeader"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: consequence, code: PARTITION_NO_LEADER, from: controllers }
        annotations:
          summary: "Partitions have no leader"
          remedy: "Bring back the nodes that hold its replicas. If they will not come back, `plimsoll partition elect PARTITION --dry-run` shows what another leader may lose."
          next: "plimsoll topic describe TOPIC"

      - alert: PlimsollBelowMinInSync
        expr: |
          max by (cluster) (plimsoll_partitions_below_min_in_sync and on (cluster, instance) plimsoll:informed) > 0
          unless on (cluster) (
            (plimsoll:explained or ALERTS{alertname="PlimsollNoLeader"})
            unless on (cluster) ALERTS{alertname="PlimsollBelowMinInSync", alertstate="firing"}
          )
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollBelowMinInSync"})
        for: 2m
        keep_firing_for: 5m
        labels: { severity: page, kind: consequence, code: PARTITION_BELOW_MIN_IN_SYNC, from: controllers }
        annotations:
          summary: "Partitions have too few in-sync replicas, and refuse writes with acks=all"
          remedy: "Bring back the nodes and disks that hold its replicas."
          next: "plimsoll cluster health"

      - alert: PlimsollUnderReplicated
        expr: |
          plimsoll:out_of_sync
          unless on (cluster, spu, volume) (
            plimsoll:out_of_service
            unless on (cluster, spu, volume) ALERTS{alertname="PlimsollUnderReplicated", alertstate="firing"}
          )
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollUnderReplicated"})
        for: 5m
        keep_firing_for: 1m
        labels: { severity: ticket, kind: consequence, code: PARTITION_UNDER_REPLICATED, from: controllers }
        annotations:
          summary: "Partitions lack their copy on spu {{ $labels.spu }} {{ $labels.volume }}"
          remedy: "Bring back the nodes and disks that hold its replicas; the replicas catch up automatically."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      # More servers are silent than the cluster itself misses.
      - alert: PlimsollServerDown
        expr: |
          max by (cluster, instance) (plimsoll:up) == 0
          unless on (cluster) ALERTS{alertname="PlimsollNoQuorum"}
          unless on (cluster) (
            count by (cluster) (plimsoll:up == 0)
            <= count by (cluster) (ALERTS{alertname=~"Plimsoll(SpuOffline|ControllerDown)"})
          )
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollServerDown"})
        for: 5m
        keep_firing_for: 1m
        labels: { severity: ticket, kind: consequence, from: server }
        annotations:
          summary: "Prometheus can't scrape {{ $labels.instance }}"
          remedy: "Start that server. If it runs, check its http_listen, the firewall, and that Prometheus uses https if the server has TLS."
          next: "plimsoll cluster status"

      - alert: PlimsollSpuNotScraped
        expr: |
          max by (cluster, spu) (plimsoll_spu_online and on (cluster, instance) plimsoll:informed) == 1
          unless on (cluster, spu) plimsoll_spu_ready
          unless on (cluster) (
            plimsoll:up == 0
            unless on (cluster) ALERTS{alertname="PlimsollSpuNotScraped", alertstate="firing"}
          )
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollSpuNotScraped"})
        for: 5m
        keep_firing_for: 1m
        labels: { severity: ticket, kind: warning, from: controllers }
        annotations:
          summary: "Prometheus has no metrics of spu {{ $labels.spu }}, so it can't warn of its disks"
          remedy: "Set http_listen on that node, and add it to the scrape job."
          next: "plimsoll spu list"

      # All replicas of a partition report the same loss.
      - alert: PlimsollRecordsLost
        expr: |
          max by (cluster) (plimsoll_replicas_with_lost_records) > 0
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollRecordsLost"})
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: RECORDS_LOST, from: all }
        annotations:
          summary: "Records are lost: no replica has them"
          remedy: "If an old disk or a node that held a replica still exists, bring it back: the records are then fetched automatically. Otherwise write them again from their source. The finding ends when retention has deleted the records around them; until then acknowledge it with `plimsoll health mute RECORDS_LOST --for 30d`."
          next: "plimsoll cluster health"

      - alert: PlimsollReplicaStopped
        expr: |
          max by (cluster, spu, volume) (plimsoll_replicas_stopped) > 0
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReplicaStopped"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: REPLICA_STOPPED, from: node }
        annotations:
          summary: "A replica on spu {{ $labels.spu }} {{ $labels.volume }} has committed records that its leader lacks"
          remedy: "Compare the records of the replicas. To keep those of the stopped replica, elect its node with --unclean. To give them up, move the replica to another node with `plimsoll partition reassign`."
          next: "plimsoll cluster health"

      - alert: PlimsollReplicaDamaged
        expr: |
          max by (cluster, spu, volume) (plimsoll_replicas_damaged - plimsoll_replicas_with_lost_records) > 0
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReplicaDamaged"})
        for: 10m
        keep_firing_for: 5m
        labels: { severity: ticket, kind: warning, code: REPLICA_DAMAGED, from: node }
        annotations:
          summary: "Replicas on spu {{ $labels.spu }} {{ $labels.volume }} lack records, and their repair has not ended"
          remedy: "Do what the finding says: start the nodes with the other replicas and mount their disks, or make room on the disk. The replica is then filled automatically. If a disk damages records repeatedly, replace it."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollRecordsSetAside
        expr: |
          max by (cluster, spu, volume) (plimsoll_records_set_aside) > 0
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollRecordsSetAside"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: ticket, kind: warning, code: RECORDS_SET_ASIDE, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }} has set records aside that may have been acknowledged"
          remedy: "On that node, read them with `plimsoll log dump DIRECTORY --records`, and put those back that the topic lacks (`plimsoll log export` and `plimsoll topic import`). Then delete the directory, which ends the finding. If no node has lost data or got an old copy of it, and no election was unclean, they were never acknowledged with acks=all."
          next: "plimsoll cluster health"

      - alert: PlimsollDiskNearFull
        expr: |
          (
            max by (cluster, spu, volume) (plimsoll_volume_level) >= 1
            or (
              # True if the volume refuses producers in 4 hours at the rate of the last hour.
              min by (cluster, spu, volume) (predict_linear(plimsoll_volume_free_bytes[1h], 4 * 3600))
              < max by (cluster, spu, volume) (plimsoll_volume_mark_bytes{mark="read_only"})
              # That rate means nothing after somebody has made room.
              and on (cluster, spu, volume) plimsoll_volume_free_bytes < avg_over_time(plimsoll_volume_free_bytes[1h])
              unless on (cluster, spu, volume) max_over_time(plimsoll_volume_level[1h]) >= 3
            )
          )
          unless on (cluster, spu, volume) (
            plimsoll:out_of_service
            unless on (cluster, spu, volume) ALERTS{alertname="PlimsollDiskNearFull", alertstate="firing"}
          )
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollDiskNearFull"})
        for: 5m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: DISK_NEARFULL, from: node }
        annotations:
          summary: "Volume {{ $labels.volume }} of spu {{ $labels.spu }} is short of space, or will refuse producers within 4 hours"
          remedy: "Make room before the volume reaches its read-only mark."
          next: "plimsoll disk plan --spu {{ $labels.spu }}"

      - alert: PlimsollReclaimBlocked
        expr: |
          max by (cluster, spu, volume) (plimsoll_volume_reclaim_missing_bytes) > 0
          and max by (cluster, spu, volume) (plimsoll_volume_level) >= 1
          unless on (cluster, spu, volume) (
            plimsoll:out_of_service
            unless on (cluster, spu, volume) ALERTS{alertname="PlimsollReclaimBlocked", alertstate="firing"}
          )
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReclaimBlocked"})
        for: 5m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: RECLAIM_BLOCKED, from: node }
        annotations:
          summary: "Volume {{ $labels.volume }} of spu {{ $labels.spu }} is short of space, and too little may be deleted"
          remedy: "Shorten retention, delete a topic, or make room. `plimsoll cluster health` names the records that stay, and the reason."
          next: "plimsoll disk plan --spu {{ $labels.spu }}"

      - alert: PlimsollOffsetsNearFull
        expr: |
          max by (cluster, spu, volume) (plimsoll_offsets_bytes / (plimsoll_offsets_limit_bytes > 0)) >= 0.8
          unless on (cluster, spu, volume) (
            plimsoll:out_of_service
            unless on (cluster, spu, volume) ALERTS{alertname="PlimsollOffsetsNearFull", alertstate="firing"}
          )
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollOffsetsNearFull"})
        for: 1m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: OFFSETS_NEARFULL, from: node }
        annotations:
          summary: "Volume {{ $labels.volume }} of spu {{ $labels.spu }} has little room for the offsets of new consumer groups"
          remedy: "Make room on the volume: the store then grows automatically, to 1/16 of the volume and at most 64 MiB for each partition of `__offsets`. After an upgrade it grows only after `plimsoll cluster finalize`. Otherwise delete groups that are not needed (`plimsoll group delete`), or shorten offsets_retention."
          next: "plimsoll group list"

      - alert: PlimsollFlapping
        expr: |
          max by (cluster, spu, volume) (changes(plimsoll_volume_level[30m])) > 10
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollFlapping"})
        for: 5m
        keep_firing_for: 30m
        labels: { severity: ticket, kind: warning, code: DISK_HELD, from: node }
        annotations:
          summary: "The level of volume {{ $labels.volume }} of spu {{ $labels.spu }} goes up and down"
          remedy: "Wait until the hold ends. Find out why free space goes up and down."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollMemoryCritical
        expr: |
          max by (cluster, spu) (plimsoll_memory_level) >= 2
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollMemoryCritical"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: MEMORY_CRITICAL, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} has hardly any memory left and refuses new records"
          remedy: "Raise the limit, or stop other programs on the machine. The node takes records again automatically."
          next: "plimsoll doctor"

      - alert: PlimsollMemoryLow
        expr: |
          max by (cluster, spu) (plimsoll_memory_level) >= 1
          unless on (cluster, spu) (
            ALERTS{alertname="PlimsollMemoryCritical"}
            unless on (cluster, spu) ALERTS{alertname="PlimsollMemoryLow", alertstate="firing"}
          )
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollMemoryLow"})
        for: 5m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: MEMORY_LOW, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} has little memory left"
          remedy: "Raise the limit, or stop other programs on the machine. The node recovers automatically."
          next: "plimsoll doctor"

      # Other programs have metrics with the same names, so `and` picks the servers of Plimsoll.
      - alert: PlimsollOpenFiles
        expr: |
          max by (cluster, instance) (process_open_fds / process_max_fds and on (job, instance) plimsoll_connections) >= 0.9
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollOpenFiles"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: OPEN_FILES, from: server }
        annotations:
          summary: "{{ $labels.instance }} has nearly all files and connections open that it may"
          remedy: "Raise the limit (LimitNOFILE in its unit, or `ulimit -Hn`) and start the server again. Find out which clients open so many connections."
          next: "plimsoll doctor"

      # It has no health code, because the cluster itself is well. The limit is that of `plimsoll doctor`.
      - alert: PlimsollCertificateExpires
        expr: |
          min by (cluster, instance) (plimsoll_certificate_expires_seconds) < 30 * 86400
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollCertificateExpires"})
        for: 10m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, from: server }
        annotations:
          summary: "The certificate of {{ $labels.instance }}, or of an authority above it, expires within 30 days"
          remedy: "Renew it, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed."
          next: "plimsoll doctor"

      - alert: PlimsollGroupLag
        expr: |
          max by (cluster, group) (plimsoll_group_lag_seconds) > 900
          or max by (cluster, group) (plimsoll:unconfirmed{alertname="PlimsollGroupLag"})
        for: 10m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: GROUP_LAG, from: all }
        annotations:
          summary: "Group {{ $labels.group }} is more than 15 minutes behind"
          remedy: "Check that its consumers run and keep up. Add consumers, or partitions."
          next: |-
            plimsoll group describe -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'

      # Only for controllers that send notifications themselves; see docs/alerts.md.
      - alert: PlimsollNotificationsWait
        expr: |
          max by (cluster, receiver) (plimsoll_alert_oldest_waiting_seconds) > 120
          or max by (cluster, receiver) (plimsoll:unconfirmed{alertname="PlimsollNotificationsWait"})
        for: 1m
        keep_firing_for: 5m
        labels: { severity: ticket, kind: warning, code: WATCHDOG, from: leader }
        annotations:
          summary: "{{ $labels.receiver }} takes no notifications"
          remedy: "Repair the receiver, or correct its URL in the settings of the controllers. Then run `plimsoll alert test`."
          next: "plimsoll alert list"

      # Always fires. Let a service outside of this machine raise an alarm if it does not arrive.
      # It also fires with the id of each cluster, which tells Alertmanager that Prometheus watches that cluster.
      - alert: PlimsollWatchdog
        expr: |
          vector(1)
          or max by (cluster) (
            label_replace(last_over_time(plimsoll_cluster_info[1d]), "cluster", "$1", "cluster_id", "(.+)")
          )
        for: 0s
        keep_firing_for: 0s
        labels: { severity: none, kind: watchdog, code: WATCHDOG }
        annotations:
          summary: "Alerts of Plimsoll arrive"
          remedy: "None is needed. If this alert is missing, repair Prometheus or Alertmanager."
          next: "plimsoll cluster health"
