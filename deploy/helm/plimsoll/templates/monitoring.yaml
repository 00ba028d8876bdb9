{{- if .Values.monitoring.enabled }}
{{- $tls := include "plimsoll.tlsSecret" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "plimsoll.metadata" (list . "metrics") | nindent 2 }}
    {{- range $key, $value := .Values.monitoring.labels }}
    {{ quote $key }}: {{ quote $value }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: plimsoll
      app.kubernetes.io/instance: {{ quote .Release.Name }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [controller, spu]}
  endpoints:
    - port: http
      {{- if $tls }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ quote $tls }}, key: ca.crt}}
        serverName: {{ include "plimsoll.domain" (list . "kafka") }}
      {{- end }}
      # The rules need these labels. The address of a pod changes with each restart, but its name does not.
      relabelings:
        - {targetLabel: job, replacement: plimsoll}
        - {targetLabel: cluster, replacement: "{{ .Release.Namespace }}/{{ .Release.Name }}"}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "plimsoll.metadata" (list . "rules") | nindent 2 }}
    {{- range $key, $value := .Values.monitoring.labels }}
    {{ quote $key }}: {{ quote $value }}
    {{- end }}
spec:
  {{- .Files.Get "files/rules.yaml" | required "the chart lacks files/rules.yaml" | nindent 2 }}
{{- end }}
{{- end }}
