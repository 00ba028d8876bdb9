# Tests of the alerts: `promtool test rules rules_test.yaml`.
# `now` counts all alerts that fire at a time, and `ever` all that have fired until then.
rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: a full disk is one page, and nothing follows its end
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d"}', values: _x10 1x19 stale }
      - { series: 'plimsoll_alert{cluster="a", instance="c2", code="DISK_FULL", subject="spu 1 /d"}', values: _x10 1x19 stale }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c2"}', values: 1x90 }
      - { series: 'plimsoll_replicas_out_of_sync{cluster="a", instance="c1", spu="1", volume="/d"}', values: _x10 120x21 stale }
      - { series: 'plimsoll_partitions_below_min_in_sync{cluster="a", instance="c1"}', values: 0x9 9x21 0x58 }
      - { series: 'plimsoll_volume_level{cluster="a", spu="1", volume="/d"}', values: 0x9 3x19 0x60 }
      - { series: 'plimsoll_volume_reclaim_missing_bytes{cluster="a", spu="1", volume="/d"}', values: 0x9 7x19 0x60 }
      - { series: 'plimsoll_volume_free_bytes{cluster="a", spu="1", volume="/d"}', values: 900x9 10x19 600x60 }
      - { series: 'plimsoll_volume_mark_bytes{cluster="a", spu="1", volume="/d", mark="read_only"}', values: 50x90 }
    promql_expr_test:
      - expr: &now count by (alertname) (ALERTS{alertstate="firing", kind!="watchdog"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskFull"}', value: 1 }
      - expr: *now
        eval_time: 37m
        exp_samples: []
      - expr: &ever count by (alertname) (count_over_time(ALERTS{alertstate="firing", kind!="watchdog"}[2h]))
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskFull"}', value: 1 }

  - name: a warning that came before the full disk ends after it, and only once
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d"}', values: _x20 1x9 stale }
      - { series: 'plimsoll_volume_level{cluster="a", spu="1", volume="/d"}', values: 1x19 3x9 0x60 }
    promql_expr_test:
      - expr: *now
        eval_time: 29m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskFull"}', value: 1 }
          - { labels: '{alertname="PlimsollDiskNearFull"}', value: 1 }
      - expr: *now
        eval_time: 45m
        exp_samples: []

  - name: a disk that fills is announced hours before, and one that only breathes is not
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_volume_free_bytes{cluster="a", spu="1", volume="/d"}', values: 1000000-3000x90 }
      - { series: 'plimsoll_volume_mark_bytes{cluster="a", spu="1", volume="/d", mark="read_only"}', values: 50000x90 }
      - { series: 'plimsoll_volume_free_bytes{cluster="a", spu="2", volume="/b"}', values: 300000-2000x14 300000-2000x14 300000-2000x14 300000-2000x14 300000-2000x14 300000-2000x14 }
      - { series: 'plimsoll_volume_mark_bytes{cluster="a", spu="2", volume="/b", mark="read_only"}', values: 50000x90 }
    promql_expr_test:
      - expr: *now
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskNearFull"}', value: 1 }

  - name: a dead node is one page, with all that follows from it
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1"}', values: _x10 1x19 stale }
      - { series: 'up{cluster="a", job="plimsoll", instance="n1"}', values: 1x9 0x19 1x60 }
      - { series: 'plimsoll_replicas_out_of_sync{cluster="a", instance="c1", spu="1", volume="/d"}', values: _x10 1x19 stale }
      - { series: 'plimsoll_partitions_without_leader{cluster="a", instance="c1"}', values: 0x9 1x19 0x60 }
      - { series: 'plimsoll_partitions_below_min_in_sync{cluster="a", instance="c1"}', values: 0x9 1x19 0x60 }
    promql_expr_test:
      - expr: *now
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
      - expr: *now
        eval_time: 37m
        exp_samples: []
      - expr: *ever
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }

  - name: a dead node does not hide copies that are missing elsewhere
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1"}', values: 1x60 }
      - { series: 'plimsoll_replicas_out_of_sync{cluster="a", instance="c1", spu="1", volume="/d"}', values: 1x60 }
      - { series: 'plimsoll_replicas_out_of_sync{cluster="a", instance="c1", spu="2", volume="/d"}', values: _x20 1x40 }
      - { series: 'plimsoll_partitions_below_min_in_sync{cluster="a", instance="c1"}', values: 0x19 1x40 }
    promql_expr_test:
      - expr: *now
        eval_time: 19m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
      - expr: *now
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PlimsollBelowMinInSync"}', value: 1 }
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
          - { labels: '{alertname="PlimsollUnderReplicated"}', value: 1 }

  - name: partitions without a leader page if no fault explains them
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_partitions_without_leader{cluster="a", instance="c1"}', values: 1x20 }
      - { series: 'plimsoll_partitions_below_min_in_sync{cluster="a", instance="c1"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollNoLeader"}', value: 1 }

  - name: a stalled volume of an offline node adds no page, and a failed one elsewhere does
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1"}', values: 1x20 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="VOLUME_STALLED", subject="spu 1 /d"}', values: 1x20 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="VOLUME_FAILED", subject="spu 2 /d"}', values: 1x20 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="VOLUME_STALLED", subject="spu 3 /d"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
          - { labels: '{alertname="PlimsollVolumeFailed"}', value: 1 }
          - { labels: '{alertname="PlimsollVolumeStalled"}', value: 1 }

  - name: a failed object store is one page
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="OBJECT_STORE_FAILED", subject="the object store"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollObjectStoreFailed"}', value: 1 }

  - name: a late back-up is one ticket
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="BACKUP_BEHIND", subject="the back-up"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollBackupBehind"}', value: 1 }

  - name: a late mirror is one ticket
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="MIRROR_BEHIND", subject="the mirror"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollMirrorBehind"}', value: 1 }

  - name: a topic that fills the disks is one page
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="TOPIC_FILLS_DISK", subject="topic debug"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollTopicFillsDisk"}', value: 1 }

  - name: an alert outlives a short recovery, and a short fault is none
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1"}', values: 1x9 stale _x2 1x5 stale }
      - { series: 'plimsoll_volume_reclaim_missing_bytes{cluster="a", spu="1", volume="/d"}', values: 0x5 7x2 0x40 }
      - { series: 'plimsoll_volume_level{cluster="a", spu="1", volume="/d"}', values: 0x5 1x2 0x40 }
    promql_expr_test:
      - expr: *now
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
      - expr: *now
        eval_time: 26m
        exp_samples: []
      - expr: *ever
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }

  - name: a dead controller is one page
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_leads{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_peer_reachable{cluster="a", instance="c1", controller="2"}', values: 1x9 0x19 1x60 }
      - { series: 'up{cluster="a", job="plimsoll", instance="c2"}', values: 1x9 0x19 1x60 }
      - { series: 'plimsoll_raft_peer_reachable{cluster="a", instance="c3", controller="4"}', values: 0x90 }
    promql_expr_test:
      - expr: *now
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PlimsollControllerDown"}', value: 1 }
      - expr: *now
        eval_time: 37m
        exp_samples: []
      - expr: *ever
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="PlimsollControllerDown"}', value: 1 }

  - name: dead controllers page, and resolve nothing until they are back
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x9 0x39 1x40 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x9 stale _x39 1x40 }
      - { series: 'plimsoll_raft_leads{cluster="a", instance="c1"}', values: 1x9 stale _x39 1x40 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1"}', values: 1x9 stale }
      - { series: 'plimsoll_raft_peer_reachable{cluster="a", instance="c1", controller="2"}', values: 0x9 stale _x39 1x40 }
      - { series: 'plimsoll_controller_disk_room{cluster="a", instance="c1"}', values: 0x9 stale _x39 1x40 }
    promql_expr_test:
      - expr: *now
        eval_time: 49m
        exp_samples:
          - { labels: '{alertname="PlimsollControllerDisk"}', value: 1 }
          - { labels: '{alertname="PlimsollControllerDown"}', value: 1 }
          - { labels: '{alertname="PlimsollNoQuorum"}', value: 1 }
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
      - expr: *now
        eval_time: 57m
        exp_samples: []

  - name: controllers without a majority page, and their old state counts for nothing
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x30 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 0x30 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1"}', values: 1x30 }
    promql_expr_test:
      - expr: *now
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PlimsollNoQuorum"}', value: 1 }

  - name: a cluster that vanishes pages once and for good
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x9 stale }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x9 stale }
      - { series: 'plimsoll_memory_level{cluster="a", spu="1"}', values: 2x9 stale }
      - { series: 'plimsoll_certificate_expires_seconds{cluster="a", instance="c1"}', values: 2764800x9 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="PlimsollMemoryCritical"}', value: 1 }
          - { labels: '{alertname="PlimsollNoQuorum"}', value: 1 }
      - expr: *ever
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="PlimsollMemoryCritical"}', value: 1 }
          - { labels: '{alertname="PlimsollNoQuorum"}', value: 1 }

  - name: a cluster that was removed pages nobody
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'up{cluster="name-of-a-removed-cluster", job="plimsoll"}', values: 1x9 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 20m
        exp_samples: []

  - name: a Prometheus without servers pages
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="other"}', values: 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollNotScraped"}', value: 1 }

  - name: the alerts of a silent node last until the node is removed
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_spu_ready{cluster="a", spu="1"}', values: 1x19 stale }
      - { series: 'plimsoll_spu_online{cluster="a", instance="c1", spu="1"}', values: 1x19 0x29 stale }
      - { series: 'plimsoll_memory_level{cluster="a", spu="1"}', values: 1x19 stale }
      - { series: 'plimsoll_replicas_with_lost_records{cluster="a", spu="1", volume="/d"}', values: 1x19 stale }
      - { series: 'plimsoll_replicas_damaged{cluster="a", spu="1", volume="/d"}', values: 1x19 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 49m
        exp_samples:
          - { labels: '{alertname="PlimsollMemoryLow"}', value: 1 }
          - { labels: '{alertname="PlimsollRecordsLost"}', value: 1 }
      - expr: *now
        eval_time: 65m
        exp_samples: []

  - name: a server that runs and is not scraped is a ticket
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'up{cluster="a", job="plimsoll", instance="n1"}', values: 0x19 1x20 }
      - { series: 'plimsoll_spu_online{cluster="a", instance="c1", spu="1"}', values: 1x40 }
      - { series: 'plimsoll_spu_ready{cluster="a", spu="1"}', values: _x20 1x20 }
      - { series: 'plimsoll_spu_online{cluster="a", instance="c1", spu="2"}', values: _x20 1x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollServerDown"}', value: 1 }
      - expr: *now
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuNotScraped"}', value: 1 }

  - name: damaged, stopped and set-aside records
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_replicas_damaged{cluster="a", spu="1", volume="/d"}', values: 1x20 }
      - { series: 'plimsoll_replicas_with_lost_records{cluster="a", spu="1", volume="/d"}', values: 0x20 }
      - { series: 'plimsoll_replicas_stopped{cluster="a", spu="1", volume="/d"}', values: 1x20 }
      - { series: 'plimsoll_records_set_aside{cluster="a", spu="1", volume="/d"}', values: 5x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="PlimsollRecordsSetAside"}', value: 1 }
          - { labels: '{alertname="PlimsollReplicaDamaged"}', value: 1 }
          - { labels: '{alertname="PlimsollReplicaStopped"}', value: 1 }

  - name: a node without memory pages, and one with little memory is a ticket
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_memory_level{cluster="a", spu="1"}', values: 2x20 }
      - { series: 'plimsoll_memory_level{cluster="a", spu="2"}', values: 1x20 }
      - { series: 'plimsoll_memory_level{cluster="a", spu="3"}', values: 0x20 }
    promql_expr_test:
      - expr: *now
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PlimsollMemoryCritical"}', value: 1 }
          - { labels: '{alertname="PlimsollMemoryLow"}', value: 1 }

  - name: a server without files pages, and another program does not
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'process_open_fds{cluster="a", job="plimsoll", instance="n1"}', values: 950x9 }
      - { series: 'process_max_fds{cluster="a", job="plimsoll", instance="n1"}', values: 1000x9 }
      - { series: 'plimsoll_connections{cluster="a", job="plimsoll", instance="n1"}', values: 700x9 }
      - { series: 'process_open_fds{cluster="a", job="other", instance="x"}', values: 1000x9 }
      - { series: 'process_max_fds{cluster="a", job="other", instance="x"}', values: 1000x9 }
    promql_expr_test:
      - expr: *now
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="PlimsollOpenFiles"}', value: 1 }

  - name: certificates, offsets, blocked reclaim, groups, flapping and receivers
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_certificate_expires_seconds{cluster="a", instance="n1"}', values: 1728000x30 }
      - { series: 'plimsoll_certificate_expires_seconds{cluster="a", instance="n2"}', values: 2764800x30 }
      - { series: 'plimsoll_offsets_bytes{cluster="a", spu="1", volume="/d"}', values: 70+1x30 }
      - { series: 'plimsoll_offsets_limit_bytes{cluster="a", spu="1", volume="/d"}', values: 100x30 }
      - { series: 'plimsoll_volume_level{cluster="a", spu="2", volume="/b"}', values: 1x30 }
      - { series: 'plimsoll_volume_reclaim_missing_bytes{cluster="a", spu="2", volume="/b"}', values: 7x30 }
      - { series: 'plimsoll_group_lag_seconds{cluster="a", group="billing"}', values: 3600x30 }
      - { series: 'plimsoll_volume_level{cluster="a", spu="1", volume="/d"}', values: 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 0 3 }
      - { series: 'plimsoll_alert_oldest_waiting_seconds{cluster="a", instance="c1", receiver="am:9093"}', values: 0+60x30 }
      - { series: 'plimsoll_alert_oldest_waiting_seconds{cluster="a", instance="c1", receiver="chat:80"}', values: 5x30 }
    promql_expr_test:
      - expr: *now
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskNearFull"}', value: 1 }
          - { labels: '{alertname="PlimsollNotificationsWait"}', value: 1 }
          - { labels: '{alertname="PlimsollReclaimBlocked"}', value: 1 }
      - expr: *now
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="PlimsollCertificateExpires"}', value: 1 }
          - { labels: '{alertname="PlimsollDiskNearFull"}', value: 1 }
          - { labels: '{alertname="PlimsollFlapping"}', value: 1 }
          - { labels: '{alertname="PlimsollGroupLag"}', value: 1 }
          - { labels: '{alertname="PlimsollNotificationsWait"}', value: 1 }
          - { labels: '{alertname="PlimsollOffsetsNearFull"}', value: 1 }
          - { labels: '{alertname="PlimsollReclaimBlocked"}', value: 1 }

  - name: an alert names its subject and the next command, and the watchdog names each cluster by its id
    interval: 1m
    input_series:
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x9 }
      - { series: 'plimsoll_cluster_info{cluster="a", instance="c1", cluster_id="4711"}', values: 1x9 }
      - { series: 'plimsoll_alert{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d"}', values: 1x9 }
    alert_rule_test:
      - alertname: PlimsollDiskFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /d, subject: spu 1 /d, severity: page, kind: fault, code: DISK_FULL, from: controllers }
            exp_annotations:
              summary: "spu 1 /d is full and refuses producers"
              remedy: "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The volume recovers automatically within 2 s."
              next: "plimsoll disk plan --spu 1"
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="PlimsollWatchdog", alertstate="firing"})
        eval_time: 0m
        exp_samples:
          - { labels: '{}', value: 1 }
          - { labels: '{cluster="4711"}', value: 1 }
