# Alerts for a Plimsoll cluster. The name of the scrape job must contain "plimsoll", and all servers of a cluster need the
# same label `cluster`; see prometheus.yaml.
#
# The leading controller judges the cluster, and shows its findings in the metric `plimsoll_finding`. These rules read that
# metric. They judge by themselves only whether the servers are there. Two principles shape them:
#
# - Silence resolves nothing. The label `from` says which servers tell about an alert. While they are silent, the alert
#   is in `plimsoll:unconfirmed`, which keeps it firing.
# - The controllers decide when an alert begins. A finding has the value 0 until it has lasted for its delay in total, and
#   while its cause pages. An alert that has begun goes on at either value, for example under a new leader.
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

      - record: plimsoll:judging
        expr: plimsoll_findings_judged == 1 and on (cluster, instance) plimsoll:informed

      - record: plimsoll:finding
        expr: |
          max by (cluster, code, subject, spu, volume, controller, group, receiver) (
            plimsoll_finding and on (cluster, instance) plimsoll:judging
          )

      # The address at which Prometheus last reached each server.
      - record: plimsoll:instance
        expr: |
          topk by (cluster, spu, controller) (1, max by (cluster, spu, controller, instance) (
            timestamp(plimsoll_spu_ready or plimsoll_controller_info) or last_over_time(plimsoll_spu_ready[1d])
            or last_over_time(plimsoll_controller_info[1d])
          )) ^ 0

      - record: plimsoll:finding_of_server
        expr: |
          plimsoll:finding{volume=""} * on (cluster, spu, controller) group_left (instance) plimsoll:instance
          or label_replace(
            plimsoll:finding{volume=""} unless on (cluster, spu, controller) plimsoll:instance, "instance", "$1", "subject", "(.+)"
          )

      - record: plimsoll:unheard
        expr: plimsoll_findings_unheard and on (cluster, instance) plimsoll:judging

      - record: plimsoll:unconfirmed
        expr: |
          (
            (ALERTS{alertstate="firing", from=~"controllers|leader|server|node|all"} unless on (cluster) plimsoll:judging)
            or (ALERTS{alertstate="firing", from="server"} and on (cluster, instance) plimsoll:up == 0)
            or (ALERTS{alertstate="firing", from="all"} and on (cluster) plimsoll:unheard{spu!="", volume=""})
            or (ALERTS{alertstate="firing", from="node"} and on (cluster, spu) plimsoll:unheard{volume=""})
            or (ALERTS{alertstate="firing", from="node"} and on (cluster, spu, volume) plimsoll:unheard)
          )
          unless on (cluster) plimsoll:removed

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
          runbook: "docs/runbooks.md#controller_no_quorum"

      - alert: PlimsollNotScraped
        expr: absent(plimsoll:up) unless on () ALERTS{alertname="PlimsollNoQuorum"}
        for: 5m
        keep_firing_for: 1m
        labels: { severity: page, kind: fault }
        annotations:
          summary: "Prometheus knows no server of Plimsoll"
          remedy: "Add the servers to a scrape job whose name contains `plimsoll`."
          next: "plimsoll cluster status"
          runbook: "docs/runbooks.md#not_scraped"

      - alert: PlimsollNotJudged
        expr: |
          max by (cluster) (plimsoll:informed) unless on (cluster) plimsoll:judging
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollNotJudged"})
        for: 5m
        keep_firing_for: 1m
        labels: { severity: page, kind: fault, from: leader }
        annotations:
          summary: "Prometheus gets no findings from the leading controller, so it can't tell of faults"
          remedy: "Scrape every controller. If they run an earlier version, use the rules of that version until you have upgraded them."
          next: "plimsoll cluster status"
          runbook: "docs/runbooks.md#not_judged"

      # A test writes the following rules from the table in health/src/codes.rs.
      # Begin of the rules for findings.

      - alert: PlimsollControllerDown
        expr: |
          max by (cluster, controller) (plimsoll:finding{code="CONTROLLER_DOWN"}) == 1
          or max by (cluster, controller) (plimsoll:finding{code="CONTROLLER_DOWN"} and on (cluster, controller) ALERTS{alertname="PlimsollControllerDown", alertstate="firing"})
          or max by (cluster, controller) (plimsoll:unconfirmed{alertname="PlimsollControllerDown"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: CONTROLLER_DOWN, from: leader }
        annotations:
          summary: "controller {{ $labels.controller }}: The leading controller has not heard from another controller for two seconds"
          remedy: "Start that controller, or repair its network or its disk. If its data directory is lost, its number can't be used again: start a new controller with another number and --join, and replace the old one with it (`plimsoll controller add ID@HOST:PORT --replaces OLD`)."
          next: |-
            plimsoll cluster status
          runbook: "docs/runbooks.md#controller_down"

      - alert: PlimsollControllerDisk
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="CONTROLLER_DISK"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="CONTROLLER_DISK"} and on (cluster, instance) ALERTS{alertname="PlimsollControllerDisk", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollControllerDisk"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: CONTROLLER_DISK, from: server }
        annotations:
          summary: "{{ $labels.instance }}: The disk of a controller has too little room"
          remedy: "Make room on the disk of that controller. It recovers automatically."
          next: |-
            plimsoll cluster status
          runbook: "docs/runbooks.md#controller_disk"

      - alert: PlimsollMetadataNearFull
        expr: |
          max by (cluster) (plimsoll:finding{code="METADATA_NEARFULL"}) == 1
          or max by (cluster) (plimsoll:finding{code="METADATA_NEARFULL"} and on (cluster) ALERTS{alertname="PlimsollMetadataNearFull", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollMetadataNearFull"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: METADATA_NEARFULL, from: controllers }
        annotations:
          summary: "The metadata takes 90 % or more of its room in the journal of a controller"
          remedy: "Restart one controller after the other with a larger journal_bytes, or delete topics."
          next: |-
            plimsoll cluster status
          runbook: "docs/runbooks.md#metadata_nearfull"

      - alert: PlimsollRecovering
        expr: |
          max by (cluster) (plimsoll:finding{code="RECOVERING"}) == 1
          or max by (cluster) (plimsoll:finding{code="RECOVERING"} and on (cluster) ALERTS{alertname="PlimsollRecovering", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollRecovering"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: RECOVERING, from: all }
        annotations:
          summary: "The cluster takes its topics, groups or records from the back-up in the object store"
          remedy: "Wait. If a volume has no room, serve a large topic from the store at once (`plimsoll topic alter TOPIC --remote-storage`), or enlarge the disk. A cluster with await_recovery waits for `plimsoll cluster recover`."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#recovering"

      - alert: PlimsollSpuOffline
        expr: |
          max by (cluster, subject, spu) (plimsoll:finding{code="SPU_OFFLINE"}) == 1
          or max by (cluster, subject, spu) (plimsoll:finding{code="SPU_OFFLINE"} and on (cluster, subject, spu) ALERTS{alertname="PlimsollSpuOffline", alertstate="firing"})
          or max by (cluster, subject, spu) (plimsoll:unconfirmed{alertname="PlimsollSpuOffline"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: SPU_OFFLINE, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A storage node has sent no heartbeat for too long, or its port refuses connections"
          remedy: "Start the node again. If it will not come back, move its replicas to other nodes (`plimsoll spu drain SPU`). When it has none left, remove it (`plimsoll spu remove SPU`)."
          next: |-
            plimsoll spu drain {{ $labels.spu }} --dry-run
          runbook: "docs/runbooks.md#spu_offline"

      - alert: PlimsollSpuSuspect
        expr: |
          max by (cluster, spu) (plimsoll:finding{code="SPU_SUSPECT"}) == 1
          or max by (cluster, spu) (plimsoll:finding{code="SPU_SUSPECT"} and on (cluster, spu) ALERTS{alertname="PlimsollSpuSuspect", alertstate="firing"})
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollSpuSuspect"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: SPU_SUSPECT, from: controllers }
        annotations:
          summary: "spu {{ $labels.spu }}: A storage node sends no heartbeats"
          remedy: "Wait some seconds for the result, then check the node."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#spu_suspect"

      - alert: PlimsollSpuUnreachable
        expr: |
          max by (cluster) (plimsoll:finding{code="SPU_UNREACHABLE"}) == 1
          or max by (cluster) (plimsoll:finding{code="SPU_UNREACHABLE"} and on (cluster) ALERTS{alertname="PlimsollSpuUnreachable", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollSpuUnreachable"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: SPU_UNREACHABLE, from: leader }
        annotations:
          summary: "A storage node sends heartbeats, but another node gets no connection to it"
          remedy: "Repair the network or the firewall between the nodes that the finding names, or correct the address that the node advertises. If its link is too slow for its followers, `plimsoll spu cordon SPU` keeps leaderships from returning to it."
          next: |-
            plimsoll spu list
          runbook: "docs/runbooks.md#spu_unreachable"

      - alert: PlimsollMemoryLow
        expr: |
          max by (cluster, spu) (plimsoll:finding{code="MEMORY_LOW"}) == 1
          or max by (cluster, spu) (plimsoll:finding{code="MEMORY_LOW"} and on (cluster, spu) ALERTS{alertname="PlimsollMemoryLow", alertstate="firing"})
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollMemoryLow"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: MEMORY_LOW, from: node }
        annotations:
          summary: "spu {{ $labels.spu }}: A storage node has little memory left"
          remedy: "Raise the limit, or stop other programs on the machine. For producers, raise the setting `memory`, or let programs reuse their producers. The node recovers automatically."
          next: |-
            plimsoll doctor
          runbook: "docs/runbooks.md#memory_low"

      - alert: PlimsollMemoryCritical
        expr: |
          max by (cluster, spu) (plimsoll:finding{code="MEMORY_CRITICAL"}) == 1
          or max by (cluster, spu) (plimsoll:finding{code="MEMORY_CRITICAL"} and on (cluster, spu) ALERTS{alertname="PlimsollMemoryCritical", alertstate="firing"})
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollMemoryCritical"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: MEMORY_CRITICAL, from: node }
        annotations:
          summary: "spu {{ $labels.spu }}: A storage node has hardly any memory left"
          remedy: "Raise the limit, or stop other programs on the machine. The node takes records again automatically."
          next: |-
            plimsoll doctor
          runbook: "docs/runbooks.md#memory_critical"

      - alert: PlimsollOpenFiles
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="OPEN_FILES"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="OPEN_FILES"} and on (cluster, instance) ALERTS{alertname="PlimsollOpenFiles", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollOpenFiles"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: OPEN_FILES, from: server }
        annotations:
          summary: "{{ $labels.instance }}: A server has nearly all files and connections open that its process may open, or one of its ports turns clients away: it has used up its share of the files, or reached a limit on connections"
          remedy: "Raise the limit (LimitNOFILE in its unit, or `ulimit -Hn`), or the setting that the finding names, and start the server again. Find out which clients open so many connections."
          next: |-
            plimsoll doctor
          runbook: "docs/runbooks.md#open_files"

      - alert: PlimsollCertificateExpires
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="CERTIFICATE_EXPIRES"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="CERTIFICATE_EXPIRES"} and on (cluster, instance) ALERTS{alertname="PlimsollCertificateExpires", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollCertificateExpires"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, from: server }
        annotations:
          summary: "{{ $labels.instance }}: The certificate of a server, or of an authority above it, expires within 30 days and is in the last quarter of its time"
          remedy: "Renew it, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed. The certificate of an authority must be renewed in all files that have it."
          next: |-
            plimsoll doctor
          runbook: "docs/runbooks.md#certificate_expires"

      - alert: PlimsollCertificateEnding
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="CERTIFICATE_ENDING"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="CERTIFICATE_ENDING"} and on (cluster, instance) ALERTS{alertname="PlimsollCertificateEnding", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollCertificateEnding"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: CERTIFICATE_ENDING, from: server }
        annotations:
          summary: "{{ $labels.instance }}: The certificate of a server, or of an authority above it, expires within 3 days and is in the last twelfth of its time, or has expired"
          remedy: "Renew it now, for example with `plimsoll certs server` and --force, and copy it to that server. No restart is needed. The certificate of an authority must be renewed in all files that have it."
          next: |-
            plimsoll doctor
          runbook: "docs/runbooks.md#certificate_ending"

      - alert: PlimsollIssuerNoKeys
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="ISSUER_NO_KEYS"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="ISSUER_NO_KEYS"} and on (cluster, instance) ALERTS{alertname="PlimsollIssuerNoKeys", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollIssuerNoKeys"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: ISSUER_NO_KEYS, from: server }
        annotations:
          summary: "{{ $labels.instance }}: A server has no key of an identity provider: it can't fetch the keys, or the provider publishes none that it can use"
          remedy: "Repair the provider, or the network to it. If the servers need a proxy, another authority or another address, change the issuer with `plimsoll auth set-issuer`. The server tries again every 10 s."
          next: |-
            plimsoll auth show
          runbook: "docs/runbooks.md#issuer_no_keys"

      - alert: PlimsollIssuerKeysOld
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="ISSUER_KEYS_OLD"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="ISSUER_KEYS_OLD"} and on (cluster, instance) ALERTS{alertname="PlimsollIssuerKeysOld", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollIssuerKeysOld"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: ISSUER_KEYS_OLD, from: server }
        annotations:
          summary: "{{ $labels.instance }}: A server can't fetch the keys of an identity provider, and uses those of an earlier fetch"
          remedy: "Repair the provider, or the network to it. The server tries again every 10 s."
          next: |-
            plimsoll auth show
          runbook: "docs/runbooks.md#issuer_keys_old"

      - alert: PlimsollRevocationListUnusable
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="REVOCATION_LIST_UNUSABLE"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="REVOCATION_LIST_UNUSABLE"} and on (cluster, instance) ALERTS{alertname="PlimsollRevocationListUnusable", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollRevocationListUnusable"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: REVOCATION_LIST_UNUSABLE, from: server }
        annotations:
          summary: "{{ $labels.instance }}: A server can't use its file tls_crl, or a list in it"
          remedy: "Put the newest list of each authority into the file. No restart is needed, except to make the server forget a list on purpose."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#revocation_list_unusable"

      - alert: PlimsollRevocationListOutdated
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="REVOCATION_LIST_OUTDATED"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="REVOCATION_LIST_OUTDATED"} and on (cluster, instance) ALERTS{alertname="PlimsollRevocationListOutdated", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollRevocationListOutdated"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: REVOCATION_LIST_OUTDATED, from: server }
        annotations:
          summary: "{{ $labels.instance }}: A revocation list of a server is past the time of its next update"
          remedy: "Copy the newest list of that authority into the file tls_crl, and repair the job that should do so. No restart is needed."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#revocation_list_outdated"

      - alert: PlimsollVolumeFailed
        expr: |
          max by (cluster, subject, spu, volume) (plimsoll:finding{code="VOLUME_FAILED"}) == 1
          or max by (cluster, subject, spu, volume) (plimsoll:finding{code="VOLUME_FAILED"} and on (cluster, subject, spu, volume) ALERTS{alertname="PlimsollVolumeFailed", alertstate="firing"})
          or max by (cluster, subject, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollVolumeFailed"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: VOLUME_FAILED, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A disk returned an IO error, failed an fsync, or is not mounted"
          remedy: "The volume recovers automatically when its disk works or is mounted again. If it does not, replace the disk, start the node with the empty directory and confirm that it is a new disk (`plimsoll disk replace --spu SPU`): its replicas are filled from the other copies. Until you have a new disk, `plimsoll spu drain SPU` moves them to other nodes. To give the disk up, restart the node without its directory: the finding ends when its replicas are rebuilt."
          next: |-
            plimsoll disk replace --spu {{ $labels.spu }} --dry-run
          runbook: "docs/runbooks.md#volume_failed"

      - alert: PlimsollVolumeStalled
        expr: |
          max by (cluster, subject, spu, volume) (plimsoll:finding{code="VOLUME_STALLED"}) == 1
          or max by (cluster, subject, spu, volume) (plimsoll:finding{code="VOLUME_STALLED"} and on (cluster, subject, spu, volume) ALERTS{alertname="PlimsollVolumeStalled", alertstate="firing"})
          or max by (cluster, subject, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollVolumeStalled"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: VOLUME_STALLED, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A volume has made no progress for seconds, although its node answers"
          remedy: "Look for stuck IO on that device (dmesg, iostat)."
          next: |-
            plimsoll disk --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#volume_stalled"

      - alert: PlimsollObjectStoreFailed
        expr: |
          max by (cluster, subject) (plimsoll:finding{code="OBJECT_STORE_FAILED"}) == 1
          or max by (cluster, subject) (plimsoll:finding{code="OBJECT_STORE_FAILED"} and on (cluster, subject) ALERTS{alertname="PlimsollObjectStoreFailed", alertstate="firing"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollObjectStoreFailed"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: OBJECT_STORE_FAILED, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A storage node can't use the object store"
          remedy: "Repair the store, the way to it, or the credentials. The nodes keep trying, and go on automatically. If the content of the store is gone for good, run `plimsoll cluster object-store --start-afresh`. A cluster that was started from a back-up needs `plimsoll cluster restore`."
          next: |-
            plimsoll doctor
          runbook: "docs/runbooks.md#object_store_failed"

      - alert: PlimsollTieringStopped
        expr: |
          max by (cluster, spu) (plimsoll:finding{code="TIERING_STOPPED"}) == 1
          or max by (cluster, spu) (plimsoll:finding{code="TIERING_STOPPED"} and on (cluster, spu) ALERTS{alertname="PlimsollTieringStopped", alertstate="firing"})
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollTieringStopped"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: TIERING_STOPPED, from: node }
        annotations:
          summary: "spu {{ $labels.spu }}: A storage node was about to delete objects or uploaded records, but found that they do not agree with the metadata"
          remedy: "If the cluster was started from a back-up, stop it and run `plimsoll cluster restore`. Otherwise put back the objects that were changed, or report a bug. A restart of the node starts the job again."
          next: |-
            plimsoll disk
          runbook: "docs/runbooks.md#tiering_stopped"

      - alert: PlimsollDiskFull
        expr: |
          max by (cluster, subject, spu, volume) (plimsoll:finding{code="DISK_FULL"}) == 1
          or max by (cluster, subject, spu, volume) (plimsoll:finding{code="DISK_FULL"} and on (cluster, subject, spu, volume) ALERTS{alertname="PlimsollDiskFull", alertstate="firing"})
          or max by (cluster, subject, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollDiskFull"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: DISK_FULL, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A volume has less free space than its read-only mark, or a write failed with ENOSPC"
          remedy: "Make room: delete files that do not belong to Plimsoll, shorten retention, delete a topic or grow the filesystem. The finding names the missing amount. With that much more, the volume recovers automatically within 2 s."
          next: |-
            plimsoll disk plan --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#disk_full"

      - alert: PlimsollTopicFillsDisk
        expr: |
          max by (cluster, subject) (plimsoll:finding{code="TOPIC_FILLS_DISK"}) == 1
          or max by (cluster, subject) (plimsoll:finding{code="TOPIC_FILLS_DISK"} and on (cluster, subject) ALERTS{alertname="PlimsollTopicFillsDisk", alertstate="firing"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollTopicFillsDisk"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: TOPIC_FILLS_DISK, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A volume is below its throttle mark, and a topic has grown there by more than three times the room that is left"
          remedy: "Free the room that the finding names, or give the topic a limit. The topic takes records again automatically."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#topic_fills_disk"

      - alert: PlimsollTopicFull
        expr: |
          max by (cluster) (plimsoll:finding{code="TOPIC_FULL"}) == 1
          or max by (cluster) (plimsoll:finding{code="TOPIC_FULL"} and on (cluster) ALERTS{alertname="PlimsollTopicFull", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollTopicFull"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: TOPIC_FULL, from: all }
        annotations:
          summary: "A topic keeps its unread records (`--at-limit keep-unread`), and they fill its size limit"
          remedy: "Start the consumers of that group, or add some, or raise the size limit. If the group no longer needs the topic, take it out of `--wait-for-groups`, or delete its offsets (`plimsoll group delete --topic`). The topic takes records again automatically."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#topic_full"

      - alert: PlimsollTopicNearLimit
        expr: |
          max by (cluster) (plimsoll:finding{code="TOPIC_NEAR_LIMIT"}) == 1
          or max by (cluster) (plimsoll:finding{code="TOPIC_NEAR_LIMIT"} and on (cluster) ALERTS{alertname="PlimsollTopicNearLimit", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollTopicNearLimit"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: TOPIC_NEAR_LIMIT, from: all }
        annotations:
          summary: "A topic keeps its unread records (`--at-limit keep-unread`), and they take half of its size limit"
          remedy: "Start the consumers of that group, or add some, or raise the size limit. If the group no longer needs the topic, take it out of `--wait-for-groups`, or delete its offsets (`plimsoll group delete --topic`)."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#topic_near_limit"

      - alert: PlimsollDiskNearFull
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="DISK_NEARFULL"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="DISK_NEARFULL"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollDiskNearFull", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollDiskNearFull"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: DISK_NEARFULL, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A volume has passed its mark for reclaim or throttle, in bytes or in inodes"
          remedy: "Make room before the volume reaches its read-only mark."
          next: |-
            plimsoll disk plan --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#disk_nearfull"

      - alert: PlimsollReclaimBlocked
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="RECLAIM_BLOCKED"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="RECLAIM_BLOCKED"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollReclaimBlocked", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReclaimBlocked"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: RECLAIM_BLOCKED, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A volume is short of space, and retention and the topics do not allow enough records to be deleted"
          remedy: "Shorten retention, delete a topic, or make room. `plimsoll disk plan` names the records that stay, and the reason."
          next: |-
            plimsoll disk plan --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#reclaim_blocked"

      - alert: PlimsollReclaimCannotKeepUp
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="RECLAIM_CANNOT_KEEP_UP"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="RECLAIM_CANNOT_KEEP_UP"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollReclaimCannotKeepUp", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReclaimCannotKeepUp"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: RECLAIM_CANNOT_KEEP_UP, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A volume is below its mark of reclaim, and by its forecast it will be full within 4 hours"
          remedy: "Slow the writers down, add a node, or make room."
          next: |-
            plimsoll disk plan --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#reclaim_cannot_keep_up"

      - alert: PlimsollFlapping
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="DISK_HELD"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="DISK_HELD"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollFlapping", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollFlapping"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: DISK_HELD, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A volume has room again, but filled and recovered too often recently"
          remedy: "Wait until the hold ends. Find out why free space goes up and down."
          next: |-
            plimsoll disk --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#disk_held"

      - alert: PlimsollDiskUnknown
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="DISK_UNKNOWN"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="DISK_UNKNOWN"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollDiskUnknown", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollDiskUnknown"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: DISK_UNKNOWN, from: controllers }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: The free space of a volume was not measured recently, or a node has sent no heartbeat for seconds"
          remedy: "Check whether the mount hangs, and whether the node runs."
          next: |-
            plimsoll disk --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#disk_unknown"

      - alert: PlimsollNoLeader
        expr: |
          max by (cluster) (plimsoll:finding{code="PARTITION_NO_LEADER"}) == 1
          or max by (cluster) (plimsoll:finding{code="PARTITION_NO_LEADER"} and on (cluster) ALERTS{alertname="PlimsollNoLeader", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollNoLeader"})
        keep_firing_for: 5m
        labels: { severity: page, kind: consequence, code: PARTITION_NO_LEADER, from: controllers }
        annotations:
          summary: "No live node has a replica of a partition that is known to be complete"
          remedy: "Bring back the nodes that hold its replicas. If they will not come back, `plimsoll partition elect PARTITION --dry-run` shows what another leader may lose."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#partition_no_leader"

      - alert: PlimsollBelowMinInSync
        expr: |
          max by (cluster) (plimsoll:finding{code="PARTITION_BELOW_MIN_IN_SYNC"}) == 1
          or max by (cluster) (plimsoll:finding{code="PARTITION_BELOW_MIN_IN_SYNC"} and on (cluster) ALERTS{alertname="PlimsollBelowMinInSync", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollBelowMinInSync"})
        keep_firing_for: 5m
        labels: { severity: page, kind: consequence, code: PARTITION_BELOW_MIN_IN_SYNC, from: controllers }
        annotations:
          summary: "A partition has fewer in-sync replicas than its topic requires"
          remedy: "Bring back the nodes and disks that hold its replicas."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#partition_below_min_in_sync"

      - alert: PlimsollPartitionRefuses
        expr: |
          max by (cluster) (plimsoll:finding{code="PARTITION_REFUSES"}) == 1
          or max by (cluster) (plimsoll:finding{code="PARTITION_REFUSES"} and on (cluster) ALERTS{alertname="PlimsollPartitionRefuses", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollPartitionRefuses"})
        keep_firing_for: 5m
        labels: { severity: page, kind: consequence, code: PARTITION_REFUSES, from: controllers }
        annotations:
          summary: "The leader of a partition takes no records, because its volume is full or stalled, its node lacks memory, or it needs a follower whose volume is full"
          remedy: "Make room or memory on the leader, or on a node with another in-sync replica. The partition takes records again automatically."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#partition_refuses"

      - alert: PlimsollUnderReplicated
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="PARTITION_UNDER_REPLICATED"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="PARTITION_UNDER_REPLICATED"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollUnderReplicated", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollUnderReplicated"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: consequence, code: PARTITION_UNDER_REPLICATED, from: controllers }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A partition has fewer in-sync replicas than replicas"
          remedy: "Bring back the nodes and disks that hold its replicas; the replicas catch up automatically."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#partition_under_replicated"

      - alert: PlimsollOffsetsFewCopies
        expr: |
          max by (cluster) (plimsoll:finding{code="OFFSETS_FEW_COPIES"}) == 1
          or max by (cluster) (plimsoll:finding{code="OFFSETS_FEW_COPIES"} and on (cluster) ALERTS{alertname="PlimsollOffsetsFewCopies", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollOffsetsFewCopies"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: OFFSETS_FEW_COPIES, from: controllers }
        annotations:
          summary: "The internal topic with the offsets of consumer groups has fewer replicas than the cluster's default: one for each storage node, at most 3"
          remedy: "Add replicas. Groups keep working meanwhile."
          next: |-
            plimsoll topic add-replicas __offsets
          runbook: "docs/runbooks.md#offsets_few_copies"

      - alert: PlimsollCleaningStopped
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="CLEANING_STOPPED"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="CLEANING_STOPPED"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollCleaningStopped", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollCleaningStopped"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: CLEANING_STOPPED, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: The cleaner of a replica has stopped, because its checks found that it would remove the wrong records"
          remedy: "Keep a copy of the replica's directory, and report the finding as a defect. A restart of the node lets the cleaner try again. If it stops again, move the replica to another node."
          next: |-
            plimsoll spu describe {{ $labels.spu }}
          runbook: "docs/runbooks.md#cleaning_stopped"

      - alert: PlimsollReplicaStopped
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="REPLICA_STOPPED"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="REPLICA_STOPPED"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollReplicaStopped", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReplicaStopped"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: REPLICA_STOPPED, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A replica has stopped copying from its leader, because the leader's log lacks records that are committed in the replica"
          remedy: "Compare the records of the replicas. To keep those of the stopped replica, elect its node with --unclean. To give them up, move the replica to another node with `plimsoll partition reassign`."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#replica_stopped"

      - alert: PlimsollRecordsLost
        expr: |
          max by (cluster) (plimsoll:finding{code="RECORDS_LOST"}) == 1
          or max by (cluster) (plimsoll:finding{code="RECORDS_LOST"} and on (cluster) ALERTS{alertname="PlimsollRecordsLost", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollRecordsLost"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: RECORDS_LOST, from: all }
        annotations:
          summary: "No replica of a partition has these offsets any more"
          remedy: "If an old disk or a node that held a replica still exists, bring it back: missing offsets are then fetched automatically. Otherwise write the records again from their source. The finding ends when retention has deleted the records around missing offsets, and 24 hours after a log came back shorter; until then acknowledge it with `plimsoll health mute RECORDS_LOST --for 1d`."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#records_lost"

      - alert: PlimsollObjectsLost
        expr: |
          max by (cluster) (plimsoll:finding{code="OBJECTS_LOST"}) == 1
          or max by (cluster) (plimsoll:finding{code="OBJECTS_LOST"} and on (cluster) ALERTS{alertname="PlimsollObjectsLost", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollObjectsLost"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: OBJECTS_LOST, from: controllers }
        annotations:
          summary: "Objects are missing or damaged in the object store, and no disk has their records any more"
          remedy: "The log of the leader names the first object. If the bucket keeps old versions, put the objects back under their names. Make sure that no rule of the bucket expires objects. The finding also ends when retention has deleted these offsets."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#objects_lost"

      - alert: PlimsollBackupBehind
        expr: |
          max by (cluster, subject) (plimsoll:finding{code="BACKUP_BEHIND"}) == 1
          or max by (cluster, subject) (plimsoll:finding{code="BACKUP_BEHIND"} and on (cluster, subject) ALERTS{alertname="PlimsollBackupBehind", alertstate="firing"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollBackupBehind"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: fault, code: BACKUP_BEHIND, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: The back-up in the object store is further behind than its interval"
          remedy: "Look for a failed or slow object store, a partition without a leader, an open transaction, or paused uploads. The first back-up of large topics may take longer than the interval."
          next: |-
            plimsoll cluster object-store
          runbook: "docs/runbooks.md#backup_behind"

      - alert: PlimsollMirrorBehind
        expr: |
          max by (cluster, subject) (plimsoll:finding{code="MIRROR_BEHIND"}) == 1
          or max by (cluster, subject) (plimsoll:finding{code="MIRROR_BEHIND"} and on (cluster, subject) ALERTS{alertname="PlimsollMirrorBehind", alertstate="firing"})
          or max by (cluster, subject) (plimsoll:unconfirmed{alertname="PlimsollMirrorBehind"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: fault, code: MIRROR_BEHIND, from: controllers }
        annotations:
          summary: "{{ $labels.subject }}: A mirror has stopped a partition, is silent, stands still, has a shortfall that nobody has accepted, or is so far behind that its source may soon delete records that are not copied"
          remedy: "The status names the reason for each topic, and each shortfall. Make room, start the mirror again, end an open transaction, or raise the retention in the source."
          next: |-
            plimsoll mirror status
          runbook: "docs/runbooks.md#mirror_behind"

      - alert: PlimsollRecordsSetAside
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="RECORDS_SET_ASIDE"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="RECORDS_SET_ASIDE"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollRecordsSetAside", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollRecordsSetAside"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: RECORDS_SET_ASIDE, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A replica had records that its leader lacks"
          remedy: "On that node, read them with `plimsoll log dump DIRECTORY --records`, and put those back that the topic lacks (`plimsoll log export` and `plimsoll topic import`). Then delete the directory, which ends the finding. If no node has lost data or got an old copy of it, and no election was unclean, they were never acknowledged with acks=all."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#records_set_aside"

      - alert: PlimsollReplicaDamaged
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="REPLICA_DAMAGED"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="REPLICA_DAMAGED"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollReplicaDamaged", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollReplicaDamaged"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: REPLICA_DAMAGED, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: A replica lacks records, because its disk lost a file or changed bytes"
          remedy: "The replica is filled automatically from the others. If the finding names an obstacle, start their nodes and mount their disks, or make room on the disk. If a disk damages records repeatedly, replace it."
          next: |-
            plimsoll disk --spu {{ $labels.spu }}
          runbook: "docs/runbooks.md#replica_damaged"

      - alert: PlimsollUnreadRecordsDeleted
        expr: |
          max by (cluster, group) (plimsoll:finding{code="UNREAD_RECORDS_DELETED"}) == 1
          or max by (cluster, group) (plimsoll:finding{code="UNREAD_RECORDS_DELETED"} and on (cluster, group) ALERTS{alertname="PlimsollUnreadRecordsDeleted", alertstate="firing"})
          or max by (cluster, group) (plimsoll:unconfirmed{alertname="PlimsollUnreadRecordsDeleted"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: UNREAD_RECORDS_DELETED, from: all }
        annotations:
          summary: "group {{ $labels.group }}: Records were deleted before a consumer group read them: by a limit of size or age, for lack of room, or by a client"
          remedy: "Start its consumers, or add some, and raise the limits of the topic. Write the records again from their source if they matter. If nobody needs the group, delete it (`plimsoll group delete`). The finding ends within a minute after the group reads on without a loss."
          next: |-
            plimsoll group describe -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'
          runbook: "docs/runbooks.md#unread_records_deleted"

      - alert: PlimsollUnreadRecordsAtRisk
        expr: |
          max by (cluster, group) (plimsoll:finding{code="UNREAD_RECORDS_AT_RISK"}) == 1
          or max by (cluster, group) (plimsoll:finding{code="UNREAD_RECORDS_AT_RISK"} and on (cluster, group) ALERTS{alertname="PlimsollUnreadRecordsAtRisk", alertstate="firing"})
          or max by (cluster, group) (plimsoll:unconfirmed{alertname="PlimsollUnreadRecordsAtRisk"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: UNREAD_RECORDS_AT_RISK, from: all }
        annotations:
          summary: "group {{ $labels.group }}: The records that a consumer group has not read take half of what the topic keeps, by size or by age, and the group does not catch up"
          remedy: "Start its consumers, or add some, or raise the limits of the topic. If nobody needs the group, delete it (`plimsoll group delete`)."
          next: |-
            plimsoll group describe -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'
          runbook: "docs/runbooks.md#unread_records_at_risk"

      - alert: PlimsollGroupLag
        expr: |
          max by (cluster, group) (plimsoll:finding{code="GROUP_LAG"}) == 1
          or max by (cluster, group) (plimsoll:finding{code="GROUP_LAG"} and on (cluster, group) ALERTS{alertname="PlimsollGroupLag", alertstate="firing"})
          or max by (cluster, group) (plimsoll:unconfirmed{alertname="PlimsollGroupLag"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: GROUP_LAG, from: all }
        annotations:
          summary: "group {{ $labels.group }}: A consumer group has not read records that are older than 15 minutes"
          remedy: "Check that its consumers run and keep up. Add consumers, or partitions."
          next: |-
            plimsoll group describe -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'
          runbook: "docs/runbooks.md#group_lag"

      - alert: PlimsollDeadLettersWait
        expr: |
          max by (cluster, group) (plimsoll:finding{code="DEAD_LETTERS_WAIT"}) == 1
          or max by (cluster, group) (plimsoll:finding{code="DEAD_LETTERS_WAIT"} and on (cluster, group) ALERTS{alertname="PlimsollDeadLettersWait", alertstate="firing"})
          or max by (cluster, group) (plimsoll:unconfirmed{alertname="PlimsollDeadLettersWait"})
        keep_firing_for: 5m
        labels: { severity: page, kind: fault, code: DEAD_LETTERS_WAIT, from: all }
        annotations:
          summary: "group {{ $labels.group }}: A share group has not been able to write its dead letters for 10 seconds"
          remedy: "Do what the finding says. `plimsoll group set` with errors.deadletterqueue.topic.name lets an existing topic take letters, under the permissions of the user who runs it. With an empty name, the group drops these records."
          next: |-
            plimsoll group describe -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'
          runbook: "docs/runbooks.md#dead_letters_wait"

      - alert: PlimsollJobsDropped
        expr: |
          max by (cluster, group) (plimsoll:finding{code="JOBS_DROPPED"}) == 1
          or max by (cluster, group) (plimsoll:finding{code="JOBS_DROPPED"} and on (cluster, group) ALERTS{alertname="PlimsollJobsDropped", alertstate="firing"})
          or max by (cluster, group) (plimsoll:unconfirmed{alertname="PlimsollJobsDropped"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: JOBS_DROPPED, from: all }
        annotations:
          summary: "group {{ $labels.group }}: A share group has dropped records without a dead letter"
          remedy: "Find out why the workers fail. Give the group a topic for dead letters (`plimsoll group set`). To deliver the records again, stop the workers and go back with `plimsoll group reset`; that also repeats accepted records. The finding ends within a minute after the last drop."
          next: |-
            plimsoll group describe -- '{{ $labels.group | reReplaceAll "'" "'\\''" }}'
          runbook: "docs/runbooks.md#jobs_dropped"

      - alert: PlimsollOffsetsNearFull
        expr: |
          max by (cluster, spu, volume) (plimsoll:finding{code="OFFSETS_NEARFULL"}) == 1
          or max by (cluster, spu, volume) (plimsoll:finding{code="OFFSETS_NEARFULL"} and on (cluster, spu, volume) ALERTS{alertname="PlimsollOffsetsNearFull", alertstate="firing"})
          or max by (cluster, spu, volume) (plimsoll:unconfirmed{alertname="PlimsollOffsetsNearFull"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: OFFSETS_NEARFULL, from: node }
        annotations:
          summary: "spu {{ $labels.spu }} {{ $labels.volume }}: The offsets of consumer groups take 80 % or more of the room that they can get on a volume"
          remedy: "Make room on the volume: the store then grows automatically, to 1/16 of the volume and at most 64 MiB for each partition of `__offsets`. Otherwise delete groups that are not needed (`plimsoll group delete`), or shorten offsets_retention."
          next: |-
            plimsoll group list
          runbook: "docs/runbooks.md#offsets_nearfull"

      - alert: PlimsollTransactionOld
        expr: |
          max by (cluster) (plimsoll:finding{code="TRANSACTION_OLD"}) == 1
          or max by (cluster) (plimsoll:finding{code="TRANSACTION_OLD"} and on (cluster) ALERTS{alertname="PlimsollTransactionOld", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollTransactionOld"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: TRANSACTION_OLD, from: all }
        annotations:
          summary: "A transaction has been open in a partition for 15 minutes or more"
          remedy: "Find its producer in the list of transactions, and start that program again. Otherwise abort it with `plimsoll transaction abort ID`; a Flink job then loses the records of that checkpoint. If the list lacks it, use `--hanging TOPIC/INDEX`."
          next: |-
            plimsoll transaction list
          runbook: "docs/runbooks.md#transaction_old"

      - alert: PlimsollNotificationsWait
        expr: |
          max by (cluster, receiver) (plimsoll:finding{code="WATCHDOG"}) == 1
          or max by (cluster, receiver) (plimsoll:finding{code="WATCHDOG"} and on (cluster, receiver) ALERTS{alertname="PlimsollNotificationsWait", alertstate="firing"})
          or max by (cluster, receiver) (plimsoll:unconfirmed{alertname="PlimsollNotificationsWait"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: WATCHDOG, from: leader }
        annotations:
          summary: "{{ $labels.receiver }}: A receiver does not take notifications"
          remedy: "Repair the receiver, or correct its URL in the settings of the controllers. Then run `plimsoll alert test`."
          next: |-
            plimsoll alert test
          runbook: "docs/runbooks.md#watchdog"

      - alert: PlimsollMoveStalled
        expr: |
          max by (cluster) (plimsoll:finding{code="MOVE_STALLED"}) == 1
          or max by (cluster) (plimsoll:finding{code="MOVE_STALLED"} and on (cluster) ALERTS{alertname="PlimsollMoveStalled", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollMoveStalled"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: MOVE_STALLED, from: leader }
        annotations:
          summary: "A move of replicas has copied nothing for 30 s"
          remedy: "Start the target or make room on it, or cancel the move (`plimsoll partition reassign TOPIC/INDEX --cancel`)."
          next: |-
            plimsoll partition moves
          runbook: "docs/runbooks.md#move_stalled"

      - alert: PlimsollNoRoomToMove
        expr: |
          max by (cluster, spu) (plimsoll:finding{code="NO_ROOM_TO_MOVE"}) == 1
          or max by (cluster, spu) (plimsoll:finding{code="NO_ROOM_TO_MOVE"} and on (cluster, spu) ALERTS{alertname="PlimsollNoRoomToMove", alertstate="firing"})
          or max by (cluster, spu) (plimsoll:unconfirmed{alertname="PlimsollNoRoomToMove"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: NO_ROOM_TO_MOVE, from: leader }
        annotations:
          summary: "spu {{ $labels.spu }}: Replicas should leave a drained or lost node, but no other node can take them: it has the partition already, or would come too near to its marks"
          remedy: "Add a node or a disk, or shorten retention. The moves then go on by themselves."
          next: |-
            plimsoll partition moves
          runbook: "docs/runbooks.md#no_room_to_move"

      - alert: PlimsollRackShared
        expr: |
          max by (cluster) (plimsoll:finding{code="RACK_SHARED"}) == 1
          or max by (cluster) (plimsoll:finding{code="RACK_SHARED"} and on (cluster) ALERTS{alertname="PlimsollRackShared", alertstate="firing"})
          or max by (cluster) (plimsoll:unconfirmed{alertname="PlimsollRackShared"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: RACK_SHARED, from: controllers }
        annotations:
          summary: "Two replicas of a partition are in one rack, although another rack has none"
          remedy: "The controllers move one of them as soon as the other rack has a node with room. If somebody has chosen the nodes, move it by hand, or release the partition (`plimsoll partition release TOPIC/INDEX`)."
          next: |-
            plimsoll partition moves
          runbook: "docs/runbooks.md#rack_shared"

      - alert: PlimsollClocksDiffer
        expr: |
          max by (cluster, instance) (plimsoll:finding_of_server{code="CLOCKS_DIFFER"}) == 1
          or max by (cluster, instance) (plimsoll:finding_of_server{code="CLOCKS_DIFFER"} and on (cluster, instance) ALERTS{alertname="PlimsollClocksDiffer", alertstate="firing"})
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollClocksDiffer"})
        keep_firing_for: 10m
        labels: { severity: ticket, kind: warning, code: CLOCKS_DIFFER, from: server }
        annotations:
          summary: "{{ $labels.instance }}: The wall clock of a machine differs by more than 5 minutes from most others"
          remedy: "Set the clock of that machine, and keep it synchronised (`timedatectl set-ntp true`). No restart is needed."
          next: |-
            plimsoll cluster health
          runbook: "docs/runbooks.md#clocks_differ"

      # End of the rules for findings.

      # More servers are silent than the cluster itself misses.
      - alert: PlimsollServerDown
        expr: |
          max by (cluster, instance) (plimsoll:up) == 0
          unless on (cluster) ALERTS{alertname="PlimsollNoQuorum"}
          unless on (cluster) (
            count by (cluster) (plimsoll:up == 0)
            <= count by (cluster) (plimsoll:finding{code=~"SPU_OFFLINE|CONTROLLER_DOWN"})
          )
          or max by (cluster, instance) (plimsoll:unconfirmed{alertname="PlimsollServerDown"})
        for: 5m
        keep_firing_for: 1m
        labels: { severity: ticket, kind: consequence, from: server }
        annotations:
          summary: "Prometheus can't scrape {{ $labels.instance }}"
          remedy: "Start that server. If it runs, check its http_listen, the firewall, and that Prometheus uses https if the server has TLS."
          next: "plimsoll cluster status"
          runbook: "docs/runbooks.md#not_scraped"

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
          summary: "Prometheus has no metrics of spu {{ $labels.spu }}"
          remedy: "Set http_listen on that node, and add it to the scrape job."
          next: "plimsoll spu list"
          runbook: "docs/runbooks.md#not_scraped"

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
          runbook: "docs/runbooks.md#watchdog"
