# Tests of the alerts: `promtool test rules rules_test.yaml`.
# `now` counts all alerts that fire at a time, and `ever` all that have fired until then.
# The tests of the crate `health` show which findings a fault makes, and which of them need a person.
rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: a full disk is one page, and nothing follows its end
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d", spu="1", volume="/d"}', values: _x10 1x19 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="RECLAIM_BLOCKED", subject="spu 1 /d", spu="1", volume="/d"}', values: _x10 0x19 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="PARTITION_BELOW_MIN_IN_SYNC"}', values: _x10 0x21 stale }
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
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d", spu="1", volume="/d"}', values: _x20 1x19 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_NEARFULL", subject="spu 1 /d", spu="1", volume="/d"}', values: 1x19 0x19 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 39m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskFull"}', value: 1 }
          - { labels: '{alertname="PlimsollDiskNearFull"}', value: 1 }
      - expr: *now
        eval_time: 55m
        exp_samples: []

  - name: a dead node is one page, with all that follows from it
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1", spu="1"}', values: _x10 1x19 stale }
      - { series: 'up{cluster="a", job="plimsoll", instance="n1"}', values: 1x9 0x19 1x60 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="PARTITION_UNDER_REPLICATED", subject="spu 1 /d", spu="1", volume="/d"}', values: _x10 0x19 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="PARTITION_NO_LEADER"}', values: _x10 0x19 stale }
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

  - name: an alert outlives a short recovery, and a finding that waits for its delay is none
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1", spu="1"}', values: 1x9 stale _x2 1x5 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="RECLAIM_BLOCKED", subject="spu 1 /d", spu="1", volume="/d"}', values: _x6 0x2 stale }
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

  - name: a lost machine is one page, also if it comes and goes
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 2", spu="2"}', values: _x10 1 stale 1 stale 1x15 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CONTROLLER_DOWN", controller="2"}', values: _x10 0x19 stale }
      - { series: 'up{cluster="a", job="plimsoll", instance="c2"}', values: 1x9 0x19 1x60 }
      - { series: 'up{cluster="a", job="plimsoll", instance="n2"}', values: 1x9 0x19 1x60 }
    promql_expr_test:
      - expr: *now
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
      - expr: *ever
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }

  - name: a dead controller is one page
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CONTROLLER_DOWN", controller="2"}', values: _x10 1x19 stale }
      - { series: 'up{cluster="a", job="plimsoll", instance="c2"}', values: 1x9 0x19 1x60 }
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
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x9 stale _x39 1x40 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1", spu="1"}', values: 1x9 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CONTROLLER_DOWN", controller="2"}', values: 1x9 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CONTROLLER_DISK", subject="controller 1", controller="1"}', values: 1x9 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 49m
        exp_samples:
          - { labels: '{alertname="PlimsollControllerDisk"}', value: 1 }
          - { labels: '{alertname="PlimsollControllerDown"}', value: 1 }
          - { labels: '{alertname="PlimsollNoQuorum"}', value: 1 }
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }
      - expr: *now
        eval_time: 62m
        exp_samples: []

  - name: controllers without a majority page, and their old findings count for nothing
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x30 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 0x30 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1", spu="1"}', values: 1x30 }
    promql_expr_test:
      - expr: *now
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PlimsollNoQuorum"}', value: 1 }

  - name: a leader that shows no findings pages, and resolves nothing
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x40 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x40 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x9 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1", spu="1"}', values: 1x9 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PlimsollNotJudged"}', value: 1 }
          - { labels: '{alertname="PlimsollSpuOffline"}', value: 1 }

  - name: a cluster that vanishes pages once and for good
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x9 stale }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x9 stale }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x9 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="MEMORY_CRITICAL", subject="spu 1", spu="1"}', values: 1x9 stale }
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
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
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
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_unheard{cluster="a", instance="c1", spu="1"}', values: _x20 1x29 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="MEMORY_LOW", subject="spu 1", spu="1"}', values: 1x19 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="RECORDS_LOST"}', values: 1x19 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 49m
        exp_samples:
          - { labels: '{alertname="PlimsollMemoryLow"}', value: 1 }
          - { labels: '{alertname="PlimsollRecordsLost"}', value: 1 }
      - expr: *now
        eval_time: 65m
        exp_samples: []

  - name: the alerts of a volume last while its space is not known
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_unheard{cluster="a", instance="c1", spu="1", volume="/d"}', values: _x20 1x29 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_NEARFULL", subject="spu 1 /d", spu="1", volume="/d"}', values: 1x19 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="MEMORY_LOW", subject="spu 1", spu="1"}', values: 1x19 stale }
    promql_expr_test:
      - expr: *now
        eval_time: 49m
        exp_samples:
          - { labels: '{alertname="PlimsollDiskNearFull"}', value: 1 }
      - expr: *now
        eval_time: 65m
        exp_samples: []

  - name: a server that runs and is not scraped is a ticket
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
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

  - name: the rules of the last release keep their labels, so an upgrade sends no alert again
    interval: 1m
    input_series:
      - { series: 'up{cluster="a", job="plimsoll", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x90 }
      - { series: 'plimsoll_controller_info{cluster="a", instance="c1", controller="1"}', values: 1x30 }
      - { series: 'plimsoll_spu_ready{cluster="a", instance="n1", spu="1"}', values: 1x9 stale }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="SPU_OFFLINE", subject="spu 1", spu="1"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="VOLUME_STALLED", subject="spu 1 /d", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="VOLUME_FAILED", subject="spu 1 /d", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="OBJECT_STORE_FAILED", subject="the object store"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="BACKUP_BEHIND", subject="the back-up"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="MIRROR_BEHIND", subject="the mirror"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="TOPIC_FILLS_DISK", subject="topic debug"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CONTROLLER_DOWN", subject="any", controller="2"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CONTROLLER_DISK", subject="any", controller="1"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="PARTITION_NO_LEADER", subject="any"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="PARTITION_BELOW_MIN_IN_SYNC", subject="any"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="PARTITION_UNDER_REPLICATED", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="RECORDS_LOST", subject="any"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="REPLICA_STOPPED", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="REPLICA_DAMAGED", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="RECORDS_SET_ASIDE", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_NEARFULL", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="RECLAIM_BLOCKED", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="OFFSETS_NEARFULL", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_HELD", subject="any", spu="1", volume="/d"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="MEMORY_CRITICAL", subject="any", spu="1"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="MEMORY_LOW", subject="any", spu="2"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="OPEN_FILES", subject="any", spu="1"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="CERTIFICATE_EXPIRES", subject="any", spu="1"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="GROUP_LAG", subject="any", group="billing"}', values: 1x30 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="WATCHDOG", subject="any", receiver="am:9093"}', values: 1x30 }
    promql_expr_test:
      - expr: max without (alertstate) (ALERTS{alertstate="firing", kind!="watchdog"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="PlimsollSpuOffline", cluster="a", severity="page", kind="fault", from="controllers", subject="spu 1", spu="1", code="SPU_OFFLINE"}', value: 1 }
          - { labels: '{alertname="PlimsollDiskFull", cluster="a", severity="page", kind="fault", from="controllers", subject="spu 1 /d", spu="1", volume="/d", code="DISK_FULL"}', value: 1 }
          - { labels: '{alertname="PlimsollVolumeStalled", cluster="a", severity="page", kind="fault", from="controllers", subject="spu 1 /d", spu="1", volume="/d", code="VOLUME_STALLED"}', value: 1 }
          - { labels: '{alertname="PlimsollVolumeFailed", cluster="a", severity="page", kind="fault", from="controllers", subject="spu 1 /d", spu="1", volume="/d", code="VOLUME_FAILED"}', value: 1 }
          - { labels: '{alertname="PlimsollObjectStoreFailed", cluster="a", severity="page", kind="fault", from="controllers", subject="the object store", code="OBJECT_STORE_FAILED"}', value: 1 }
          - { labels: '{alertname="PlimsollBackupBehind", cluster="a", severity="ticket", kind="fault", from="controllers", subject="the back-up", code="BACKUP_BEHIND"}', value: 1 }
          - { labels: '{alertname="PlimsollMirrorBehind", cluster="a", severity="ticket", kind="fault", from="controllers", subject="the mirror", code="MIRROR_BEHIND"}', value: 1 }
          - { labels: '{alertname="PlimsollTopicFillsDisk", cluster="a", severity="page", kind="fault", from="controllers", subject="topic debug", code="TOPIC_FILLS_DISK"}', value: 1 }
          - { labels: '{alertname="PlimsollControllerDown", cluster="a", severity="page", kind="fault", from="leader", controller="2", code="CONTROLLER_DOWN"}', value: 1 }
          - { labels: '{alertname="PlimsollControllerDisk", cluster="a", severity="ticket", kind="warning", from="server", instance="c1", code="CONTROLLER_DISK"}', value: 1 }
          - { labels: '{alertname="PlimsollNoLeader", cluster="a", severity="page", kind="consequence", from="controllers", code="PARTITION_NO_LEADER"}', value: 1 }
          - { labels: '{alertname="PlimsollBelowMinInSync", cluster="a", severity="page", kind="consequence", from="controllers", code="PARTITION_BELOW_MIN_IN_SYNC"}', value: 1 }
          - { labels: '{alertname="PlimsollUnderReplicated", cluster="a", severity="ticket", kind="consequence", from="controllers", spu="1", volume="/d", code="PARTITION_UNDER_REPLICATED"}', value: 1 }
          - { labels: '{alertname="PlimsollRecordsLost", cluster="a", severity="page", kind="fault", from="all", code="RECORDS_LOST"}', value: 1 }
          - { labels: '{alertname="PlimsollReplicaStopped", cluster="a", severity="page", kind="fault", from="node", spu="1", volume="/d", code="REPLICA_STOPPED"}', value: 1 }
          - { labels: '{alertname="PlimsollReplicaDamaged", cluster="a", severity="ticket", kind="warning", from="node", spu="1", volume="/d", code="REPLICA_DAMAGED"}', value: 1 }
          - { labels: '{alertname="PlimsollRecordsSetAside", cluster="a", severity="ticket", kind="warning", from="node", spu="1", volume="/d", code="RECORDS_SET_ASIDE"}', value: 1 }
          - { labels: '{alertname="PlimsollDiskNearFull", cluster="a", severity="ticket", kind="warning", from="node", spu="1", volume="/d", code="DISK_NEARFULL"}', value: 1 }
          - { labels: '{alertname="PlimsollReclaimBlocked", cluster="a", severity="ticket", kind="warning", from="node", spu="1", volume="/d", code="RECLAIM_BLOCKED"}', value: 1 }
          - { labels: '{alertname="PlimsollOffsetsNearFull", cluster="a", severity="ticket", kind="warning", from="node", spu="1", volume="/d", code="OFFSETS_NEARFULL"}', value: 1 }
          - { labels: '{alertname="PlimsollFlapping", cluster="a", severity="ticket", kind="warning", from="node", spu="1", volume="/d", code="DISK_HELD"}', value: 1 }
          - { labels: '{alertname="PlimsollMemoryCritical", cluster="a", severity="page", kind="fault", from="node", spu="1", code="MEMORY_CRITICAL"}', value: 1 }
          - { labels: '{alertname="PlimsollMemoryLow", cluster="a", severity="ticket", kind="warning", from="node", spu="2", code="MEMORY_LOW"}', value: 1 }
          - { labels: '{alertname="PlimsollOpenFiles", cluster="a", severity="page", kind="fault", from="server", instance="n1", code="OPEN_FILES"}', value: 1 }
          - { labels: '{alertname="PlimsollCertificateExpires", cluster="a", severity="ticket", kind="warning", from="server", instance="n1"}', value: 1 }
          - { labels: '{alertname="PlimsollGroupLag", cluster="a", severity="ticket", kind="warning", from="all", group="billing", code="GROUP_LAG"}', value: 1 }
          - { labels: '{alertname="PlimsollNotificationsWait", cluster="a", severity="ticket", kind="warning", from="leader", receiver="am:9093", code="WATCHDOG"}', value: 1 }

  - name: an alert names its subject and the next command, and the watchdog names each cluster by its id
    interval: 1m
    input_series:
      - { series: 'plimsoll_raft_has_leader{cluster="a", instance="c1"}', values: 1x9 }
      - { series: 'plimsoll_cluster_info{cluster="a", instance="c1", cluster_id="4711"}', values: 1x9 }
      - { series: 'plimsoll_findings_judged{cluster="a", instance="c1"}', values: 1x9 }
      - { series: 'plimsoll_finding{cluster="a", instance="c1", code="DISK_FULL", subject="spu 1 /d", spu="1", volume="/d"}', values: 1x9 }
    alert_rule_test:
      - alertname: PlimsollDiskFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: { cluster: a, spu: "1", volume: /d, subject: spu 1 /d, severity: page, kind: fault, code: DISK_FULL, from: controllers }
            exp_annotations:
              summary: "spu 1 /d: A volume has less free space than its read-only mark, or a write failed with ENOSPC"
              remedy: "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The finding names the missing amount. With that much more, the volume recovers automatically within 2 s."
              next: "plimsoll disk plan --spu 1"
              runbook: "docs/runbooks.md#disk_full"
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="PlimsollWatchdog", alertstate="firing"})
        eval_time: 0m
        exp_samples:
          - { labels: '{}', value: 1 }
          - { labels: '{cluster="4711"}', value: 1 }
