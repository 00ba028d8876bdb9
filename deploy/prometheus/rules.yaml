# Alerts for a Plimsoll cluster. Each has the health code that `plimsoll health explain CODE` describes.
#
# Every server of a cluster shows the same committed alerts, so `max` makes one of them. Give all servers of a cluster
# the same label `cluster`; see docs/metrics.md.
#
# `kind: fault` is a cause, and pages. `kind: consequence` may follow from a fault; the Alertmanager example suppresses it
# while a fault of the same volume or node fires.
groups:
  - name: plimsoll
    rules:
      - alert: PlimsollDiskNearFull
        expr: |
          (max by (cluster, spu, volume) (plimsoll_volume_level) >= 1 < 3)
          or
          (
            # True if the volume refuses producers in 4 hours at the rate of the last hour.
            min by (cluster, spu, volume) (predict_linear(plimsoll_volume_free_bytes[1h], 4 * 3600))
            < max by (cluster, spu, volume) (plimsoll_volume_mark_bytes{mark="read_only"})
          )
        for: 5m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: DISK_NEARFULL }
        annotations:
          summary: "Volume {{ $labels.volume }} of spu {{ $labels.spu }} is short of space, or will refuse producers within 4 hours"
          remedy: "Make room before the volume reaches its read-only mark."
          next: "plimsoll disk plan --spu {{ $labels.spu }}"

      - alert: PlimsollDiskFull
        expr: |
          label_replace(
            label_replace(
              max by (cluster, code, subject) (plimsoll_alert{code="DISK_FULL"}),
              "spu", "$1", "subject", "spu ([0-9]+).*"
            ),
            "volume", "$1", "subject", "spu [0-9]+ (.+)"
          ) == 1
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: DISK_FULL }
        annotations:
          summary: "{{ $labels.subject }} is full and refuses producers"
          remedy: "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The volume recovers automatically within 2 s."
          next: "plimsoll disk plan --spu {{ $labels.spu }}"

      - alert: PlimsollReclaimBlocked
        expr: |
          max by (cluster, spu, volume) (plimsoll_volume_reclaim_missing_bytes) > 0
          and
          max by (cluster, spu, volume) (plimsoll_volume_level) >= 1
        for: 5m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: RECLAIM_BLOCKED }
        annotations:
          summary: "Volume {{ $labels.volume }} of spu {{ $labels.spu }} is short of space, and too little may be deleted"
          remedy: "Shorten retention, delete a topic, or make room. `plimsoll cluster health` names the topics that are not trimmed."
          next: "plimsoll disk plan --spu {{ $labels.spu }}"

      - alert: PlimsollOffsetsNearFull
        expr: max by (cluster, spu, volume) (plimsoll_offsets_bytes / (plimsoll_offsets_limit_bytes > 0)) >= 0.8
        for: 1m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: OFFSETS_NEARFULL }
        annotations:
          summary: "Volume {{ $labels.volume }} of spu {{ $labels.spu }} has little room for the offsets of new consumer groups"
          remedy: "Make room on the volume: the store then grows automatically, to 1/16 of the volume and at most 64 MiB for each partition of `__offsets`. After an upgrade it grows only after `plimsoll cluster finalize`. Otherwise delete groups that are not needed (`plimsoll group delete`), or shorten offsets_retention."
          next: "plimsoll group list"

      - alert: PlimsollSpuOffline
        expr: |
          label_replace(
            label_replace(
              max by (cluster, code, subject) (plimsoll_alert{code="SPU_OFFLINE"}),
              "spu", "$1", "subject", "spu ([0-9]+).*"
            ),
            "volume", "$1", "subject", "spu [0-9]+ (.+)"
          ) == 1
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: SPU_OFFLINE }
        annotations:
          summary: "{{ $labels.subject }} is offline"
          remedy: "Start the node again. If it will not come back, move its replicas to other nodes (`plimsoll spu drain SPU`). When it has none left, remove it (`plimsoll spu remove SPU`)."
          next: "plimsoll spu list"

      - alert: PlimsollMemoryLow
        expr: max by (cluster, spu) (plimsoll_memory_level) >= 1
        for: 5m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: MEMORY_LOW }
        annotations:
          summary: "spu {{ $labels.spu }} has little memory left"
          remedy: "Raise the limit, or stop other programs on the machine. The node recovers automatically."
          next: "plimsoll doctor"

      - alert: PlimsollMemoryCritical
        expr: max by (cluster, spu) (plimsoll_memory_level) >= 2
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: MEMORY_CRITICAL }
        annotations:
          summary: "spu {{ $labels.spu }} has hardly any memory left and refuses new records"
          remedy: "Raise the limit, or stop other programs on the machine. The node takes records again automatically."
          next: "plimsoll doctor"

      # Other programs have metrics with the same names, so `and` picks the servers of Plimsoll.
      - alert: PlimsollOpenFiles
        expr: |
          max by (cluster, instance) (
            process_open_fds / process_max_fds and on (job, instance) plimsoll_connections
          ) >= 0.9
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: OPEN_FILES }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its files and connections open"
          remedy: "Raise the limit (LimitNOFILE in its unit, or `ulimit -Hn`) and start the server again. Find out which clients open so many connections."
          next: "plimsoll doctor"

      - alert: PlimsollVolumeStalled
        expr: |
          label_replace(
            label_replace(
              max by (cluster, code, subject) (plimsoll_alert{code="VOLUME_STALLED"}),
              "spu", "$1", "subject", "spu ([0-9]+).*"
            ),
            "volume", "$1", "subject", "spu [0-9]+ (.+)"
          ) == 1
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: VOLUME_STALLED }
        annotations:
          summary: "{{ $labels.subject }} makes no progress"
          remedy: "Look for stuck IO on that device (dmesg, iostat)."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollVolumeFailed
        expr: |
          label_replace(
            label_replace(
              max by (cluster, code, subject) (plimsoll_alert{code="VOLUME_FAILED"}),
              "spu", "$1", "subject", "spu ([0-9]+).*"
            ),
            "volume", "$1", "subject", "spu [0-9]+ (.+)"
          ) == 1
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: VOLUME_FAILED }
        annotations:
          summary: "{{ $labels.subject }} has failed"
          remedy: "The volume recovers automatically when its disk works again. If it does not, replace the disk, start the node with the empty directory and confirm that it is a new disk (`plimsoll disk replace --spu SPU`): its replicas are filled from the other copies. Until you have a new disk, `plimsoll spu drain SPU` moves them to other nodes."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollNoLeader
        expr: |
          max by (cluster) (plimsoll_partitions_without_leader) > 0
        for: 1m
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: PARTITION_NO_LEADER }
        annotations:
          summary: "{{ $value }} partitions have no leader"
          remedy: "Bring back the nodes that hold its replicas. If they will not come back, `plimsoll partition elect PARTITION --dry-run` shows what another leader may lose."
          next: "plimsoll topic describe TOPIC"

      - alert: PlimsollUnderReplicated
        expr: |
          max by (cluster, spu, volume) (plimsoll_replicas_out_of_sync) > 0
        for: 5m
        # Shorter than that of the faults, so that it does not fire when they are over.
        keep_firing_for: 1m
        labels: { severity: ticket, kind: consequence, code: PARTITION_UNDER_REPLICATED }
        annotations:
          summary: "{{ $value }} partitions lack their copy on spu {{ $labels.spu }} {{ $labels.volume }}"
          remedy: "Bring back the nodes and disks that hold its replicas; the replicas catch up automatically."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollNoQuorum
        expr: |
          max by (cluster) (plimsoll_raft_has_leader) == 0
        for: 30s
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: CONTROLLER_NO_QUORUM }
        annotations:
          summary: "No controller leads"
          remedy: "Start the controllers that are down, or repair the network between them."
          next: "plimsoll cluster status"

      # It has no health code, because the cluster itself is well. The limit is that of `plimsoll doctor`.
      - alert: PlimsollCertificateExpires
        expr: min by (cluster, instance) (plimsoll_certificate_expires_seconds) < 30 * 86400
        for: 10m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          remedy: "Make a new one with `plimsoll certs server` and --force, and copy it to that server. No restart is needed."
          next: "plimsoll doctor"

      - alert: PlimsollFlapping
        expr: |
          max by (cluster, spu, volume) (changes(plimsoll_volume_level[30m])) > 10
        for: 5m
        keep_firing_for: 30m
        labels: { severity: ticket, kind: warning, code: DISK_HELD }
        annotations:
          summary: "The level of volume {{ $labels.volume }} of spu {{ $labels.spu }} goes up and down"
          remedy: "Wait until the hold ends. Find out why free space goes up and down."
          next: "plimsoll disk --spu {{ $labels.spu }}"

      - alert: PlimsollGroupLag
        expr: max by (cluster, group) (plimsoll_group_lag_seconds) > 900
        for: 10m
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: GROUP_LAG }
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind"
          remedy: "Check that its consumers run and keep up. Add consumers, or partitions."
          next: "plimsoll group describe {{ $labels.group }}"

      # Only for controllers that send notifications themselves; see docs/alerts.md.
      - alert: PlimsollNotificationsWait
        expr: max by (cluster, receiver) (plimsoll_alert_oldest_waiting_seconds) > 120
        for: 1m
        keep_firing_for: 5m
        labels: { severity: ticket, kind: warning, code: WATCHDOG }
        annotations:
          summary: "{{ $labels.receiver }} has not taken notifications for {{ $value | humanizeDuration }}"
          remedy: "Repair the receiver, or correct its URL in the settings of the controllers. Then run `plimsoll alert test`."
          next: "plimsoll alert list"

      # Always fires. Let a service outside of this machine raise an alarm if it does not arrive.
      - alert: PlimsollWatchdog
        expr: vector(1)
        for: 0s
        keep_firing_for: 0s
        labels: { severity: none, kind: watchdog, code: WATCHDOG }
        annotations:
          summary: "Alerts of Plimsoll arrive"
          remedy: "None is needed. If this alert is missing, repair Prometheus or Alertmanager."
          next: "plimsoll cluster health"
