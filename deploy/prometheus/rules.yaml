# Alerts for a Plimsoll cluster. The name of the scrape job must contain "plimsoll", and all servers of a cluster need the
# same label `cluster`; see prometheus.yaml.
#
# The leading controller judges the cluster, and shows its findings in the metric `plimsoll_finding`. These rules read that
# metric. They judge by themselves only whether the servers are there. Two principles shape them:
#
# - Silence resolves nothing. The label `from` says which servers tell about an alert. While they are silent, the alert
#   is in `plimsoll:unconfirmed`, which keeps it firing.
# - One fault notifies once. A finding has the value 0 while its cause pages. Its alert does not begin then, but goes on.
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
      # End of the rules for findings.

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
