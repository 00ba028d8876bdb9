# Tests of the alerts: `promtool test rules rules_test.yaml`.
rule_files: [rules.yaml]
evaluation_interval: 30s

tests:
  - name: one full disk with 120 partitions is one page, whichever of three controllers is asked
    interval: 30s
    input_series:
      - series: 'plimsoll_alert{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /data"}'
        values: "1x60"
      - series: 'plimsoll_alert{cluster="a", instance="c2", code="DISK_FULL", subject="spu 1 /data"}'
        values: "1x60"
      - series: 'plimsoll_alert{cluster="a", instance="c3", code="DISK_FULL", subject="spu 1 /data"}'
        values: "_x10 1x50"
      - series: 'plimsoll_replicas_out_of_sync{cluster="a", instance="c1", spu="1", volume="/data"}'
        values: "120x60"
      - series: 'plimsoll_partitions_without_leader{cluster="a", instance="c1"}'
        values: "0x60"
    alert_rule_test:
      - alertname: PlimsollDiskFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /data, subject: spu 1 /data, severity: page, kind: fault, code: DISK_FULL }
            exp_annotations:
              summary: "spu 1 /data is full and refuses producers"
              remedy: "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The volume recovers automatically within 2 s."
              next: "plimsoll disk plan --spu 1"
      - alertname: PlimsollUnderReplicated
        eval_time: 10m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /data, severity: ticket, kind: consequence, code: PARTITION_UNDER_REPLICATED }
            exp_annotations:
              summary: "120 partitions lack their copy on spu 1 /data"
              remedy: "Bring back the nodes and disks that hold its replicas; the replicas catch up automatically."
              next: "plimsoll disk --spu 1"
      - alertname: PlimsollNoLeader
        eval_time: 10m
        exp_alerts: []

  - name: a disk that fills is announced hours before, and one that only breathes is not
    interval: 1m
    input_series:
      - series: 'plimsoll_volume_free_bytes{cluster="a", spu="1", volume="/fills"}'
        values: "1000000-3000x120"
      - series: 'plimsoll_volume_mark_bytes{cluster="a", spu="1", volume="/fills", mark="read_only"}'
        values: "50000x120"
      - series: 'plimsoll_volume_free_bytes{cluster="a", spu="1", volume="/breathes"}'
        values: "300000-2000x14 300000-2000x14 300000-2000x14 300000-2000x14 300000-2000x14 300000-2000x14"
      - series: 'plimsoll_volume_mark_bytes{cluster="a", spu="1", volume="/breathes", mark="read_only"}'
        values: "50000x120"
    alert_rule_test:
      - alertname: PlimsollDiskNearFull
        eval_time: 85m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /fills, severity: ticket, kind: warning, code: DISK_NEARFULL }
            exp_annotations:
              summary: "Volume /fills of spu 1 is short of space, or will refuse producers within 4 hours"
              remedy: "Make room before the volume reaches its read-only mark."
              next: "plimsoll disk plan --spu 1"

  - name: a certificate that expires within a month is announced once for its server
    interval: 1m
    input_series:
      - series: 'plimsoll_certificate_expires_seconds{cluster="a", instance="n1:9901"}'
        values: "1728000x30"
      - series: 'plimsoll_certificate_expires_seconds{cluster="a", instance="n2:9901"}'
        values: "2764800x30"
    alert_rule_test:
      - alertname: PlimsollCertificateExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels: { cluster: a, instance: "n1:9901", severity: ticket, kind: warning }
            exp_annotations:
              summary: "The certificate of n1:9901 expires in 20d 0h 0m 0s"
              remedy: "Make a new one with `plimsoll certs server` and --force, and copy it to that server. No restart is needed."
              next: "plimsoll doctor"

  - name: a node without memory pages, and one with little memory is a ticket
    interval: 30s
    input_series:
      - series: 'plimsoll_memory_level{cluster="a", instance="n1", spu="1"}'
        values: "2x40"
      - series: 'plimsoll_memory_level{cluster="a", instance="n2", spu="2"}'
        values: "1x40"
      - series: 'plimsoll_memory_level{cluster="a", instance="n3", spu="3"}'
        values: "0x40"
    alert_rule_test:
      - alertname: PlimsollMemoryCritical
        eval_time: 10m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", severity: page, kind: fault, code: MEMORY_CRITICAL }
            exp_annotations:
              summary: "spu 1 has hardly any memory left and refuses new records"
              remedy: "Raise the limit, or stop other programs on the machine. The node takes records again automatically."
              next: "plimsoll doctor"
      - alertname: PlimsollMemoryLow
        eval_time: 10m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", severity: ticket, kind: warning, code: MEMORY_LOW }
            exp_annotations:
              summary: "spu 1 has little memory left"
              remedy: &memory "Raise the limit, or stop other programs on the machine. The node recovers automatically."
              next: "plimsoll doctor"
          - exp_labels: { cluster: a, spu: "2", severity: ticket, kind: warning, code: MEMORY_LOW }
            exp_annotations:
              summary: "spu 2 has little memory left"
              remedy: *memory
              next: "plimsoll doctor"

  - name: a server without files pages, and another program does not
    interval: 30s
    input_series:
      - series: 'process_open_fds{cluster="a", job="plimsoll", instance="n1:9901"}'
        values: "950x20"
      - series: 'process_max_fds{cluster="a", job="plimsoll", instance="n1:9901"}'
        values: "1000x20"
      - series: 'plimsoll_connections{cluster="a", job="plimsoll", instance="n1:9901"}'
        values: "700x20"
      - series: 'process_open_fds{cluster="a", job="other", instance="n1:9100"}'
        values: "1000x20"
      - series: 'process_max_fds{cluster="a", job="other", instance="n1:9100"}'
        values: "1000x20"
    alert_rule_test:
      - alertname: PlimsollOpenFiles
        eval_time: 5m
        exp_alerts:
          - exp_labels: { cluster: a, instance: "n1:9901", severity: page, kind: fault, code: OPEN_FILES }
            exp_annotations:
              summary: "n1:9901 has 95% of its files and connections open"
              remedy: "Raise the limit (LimitNOFILE in its unit, or `ulimit -Hn`) and start the server again. Find out which clients open so many connections."
              next: "plimsoll doctor"

  - name: an alert outlives a short recovery, and a short fault is none
    interval: 30s
    input_series:
      - series: 'plimsoll_alert{cluster="a", code="SPU_OFFLINE", subject="spu 3"}'
        values: "1x9 stale _x2 1x10 stale _x60"
      - series: 'plimsoll_volume_reclaim_missing_bytes{cluster="a", spu="2", volume="/b"}'
        values: "0x10 7x4 0x80"
      - series: 'plimsoll_volume_level{cluster="a", spu="2", volume="/b"}'
        values: "1x100"
    alert_rule_test:
      - alertname: PlimsollSpuOffline
        eval_time: 5m30s
        exp_alerts: &offline
          - exp_labels: { cluster: a, spu: "3", subject: spu 3, severity: page, kind: fault, code: SPU_OFFLINE }
            exp_annotations:
              summary: "spu 3 is offline"
              remedy: "Start the node again. If it will not come back, move its replicas to other nodes (`plimsoll spu drain SPU`). When it has none left, remove it (`plimsoll spu remove SPU`)."
              next: "plimsoll spu list"
      - alertname: PlimsollSpuOffline
        eval_time: 15m
        exp_alerts: *offline
      - alertname: PlimsollSpuOffline
        eval_time: 25m
        exp_alerts: []
      - alertname: PlimsollReclaimBlocked
        eval_time: 8m
        exp_alerts: []

  - name: offsets near their limit
    interval: 1m
    input_series:
      - series: 'plimsoll_offsets_bytes{cluster="a", spu="1", volume="/a"}'
        values: "70+1x20"
      - series: 'plimsoll_offsets_limit_bytes{cluster="a", spu="1", volume="/a"}'
        values: "100x20"
    alert_rule_test:
      - alertname: PlimsollOffsetsNearFull
        eval_time: 9m
        exp_alerts: []
      - alertname: PlimsollOffsetsNearFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /a, severity: ticket, kind: warning, code: OFFSETS_NEARFULL }
            exp_annotations:
              summary: "Volume /a of spu 1 has little room for the offsets of new consumer groups"
              remedy: "Make room on the volume: the store then grows automatically, to 1/16 of the volume and at most 64 MiB for each partition of `__offsets`. After an upgrade it grows only after `plimsoll cluster finalize`. Otherwise delete groups that are not needed (`plimsoll group delete`), or shorten offsets_retention."
              next: "plimsoll group list"

  - name: groups, flapping, receivers and the watchdog
    interval: 1m
    input_series:
      - series: 'plimsoll_alert_oldest_waiting_seconds{cluster="a", instance="c1", receiver="am:9093"}'
        values: "0+60x40"
      - series: 'plimsoll_alert_oldest_waiting_seconds{cluster="a", instance="c1", receiver="chat:80"}'
        values: "5x40"
      - series: 'plimsoll_group_lag_seconds{cluster="a", instance="n1", group="billing"}'
        values: "3600x40"
      - series: 'plimsoll_volume_level{cluster="a", spu="1", volume="/a"}'
        values: "0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3"
    alert_rule_test:
      - alertname: PlimsollGroupLag
        eval_time: 20m
        exp_alerts:
          - exp_labels: { cluster: a, group: billing, severity: ticket, kind: warning, code: GROUP_LAG }
            exp_annotations:
              summary: "Group billing is 1h 0m 0s behind"
              remedy: "Check that its consumers run and keep up. Add consumers, or partitions."
              next: "plimsoll group describe billing"
      - alertname: PlimsollNotificationsWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: { cluster: a, receiver: "am:9093", severity: ticket, kind: warning, code: WATCHDOG }
            exp_annotations:
              summary: "am:9093 has not taken notifications for 10m 0s"
              remedy: "Repair the receiver, or correct its URL in the settings of the controllers. Then run `plimsoll alert test`."
              next: "plimsoll alert list"
      - alertname: PlimsollFlapping
        eval_time: 25m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /a, severity: ticket, kind: warning, code: DISK_HELD }
            exp_annotations:
              summary: "The level of volume /a of spu 1 goes up and down"
              remedy: "Wait until the hold ends. Find out why free space goes up and down."
              next: "plimsoll disk --spu 1"
      - alertname: PlimsollWatchdog
        eval_time: 0m
        exp_alerts:
          - exp_labels: { severity: none, kind: watchdog, code: WATCHDOG }
            exp_annotations:
              summary: "Alerts of Plimsoll arrive"
              remedy: "None is needed. If this alert is missing, repair Prometheus or Alertmanager."
              next: "plimsoll cluster health"
