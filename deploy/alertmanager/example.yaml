# Example for Alertmanager: one fault of a cluster pages once. Replace the URLs.
# It takes the alerts of deploy/prometheus/rules.yaml, those that the controllers send, or both.
route:
  receiver: tickets
  group_by: [cluster, alertname, spu]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 12h
  routes:
    # A service outside of your network should expect each watchdog that you use every few minutes. They need
    # different URLs, because one would hide that the other is missing.
    - matchers: [alertname="WATCHDOG"]
      receiver: watchdog
      group_wait: 0s
      group_interval: 1m
      repeat_interval: 1m
    - matchers: [alertname="PlimsollWatchdog"]
      receiver: prometheus-watchdog
      group_by: [alertname]
      group_wait: 0s
      group_interval: 1m
      repeat_interval: 1m
    # The rules say "page", and the controllers say "critical".
    - matchers: [severity=~"page|critical"]
      receiver: pager

inhibit_rules:
  # While Prometheus watches a cluster, its rules page for the same faults as the controllers. If Prometheus stops,
  # the alerts of the controllers take over.
  - source_matchers: [alertname="PlimsollWatchdog"]
    target_matchers: [severity=~"critical|warning", alertname!="TEST"]
    equal: [cluster]

receivers:
  - name: tickets
    webhook_configs: [{ url: "http://tickets.example/alerts" }]
  - name: pager
    webhook_configs: [{ url: "http://pager.example/alerts" }]
  - name: watchdog
    webhook_configs: [{ url: "http://watchdog.example/controllers", send_resolved: false }]
  - name: prometheus-watchdog
    webhook_configs: [{ url: "http://watchdog.example/prometheus", send_resolved: false }]
