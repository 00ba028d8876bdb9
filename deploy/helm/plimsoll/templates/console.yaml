{{- if .Values.console.enabled }}
{{- $it := list . "console" }}
{{- $name := printf "%s-console" (include "plimsoll.name" .) }}
{{- $tls := include "plimsoll.tlsSecret" . }}
apiVersion: v1
kind: Service
metadata:
  {{- include "plimsoll.metadata" $it | nindent 2 }}
spec:
  selector:
    {{- include "plimsoll.labels" $it | nindent 4 }}
  ports:
    - {name: http, port: 7480}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "plimsoll.metadata" $it | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "plimsoll.labels" $it | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "plimsoll.labels" $it | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "plimsoll.pod" . | nindent 6 }}
      nodeSelector: {{ toJson .Values.controllers.nodeSelector }}
      tolerations: {{ toJson .Values.controllers.tolerations }}
      containers:
        - name: console
          {{- include "plimsoll.container" . | nindent 10 }}
          args:
            - console
            - --listen=0.0.0.0:7480
            {{- if .Values.console.readOnly }}
            - --read-only
            {{- end }}
            {{- with .Values.console.schemaRegistry }}
            - {{ printf "--schema-registry=%s" . | quote }}
            {{- end }}
            {{- range concat (list $name (include "plimsoll.domain" $it)) .Values.console.hosts }}
            - --allow-host={{ . }}
            {{- end }}
            {{- if $tls }}
            - --tls-cert=/etc/plimsoll/console/tls.crt
            - --tls-key=/etc/plimsoll/console/tls.key
            {{- else }}
            - --insecure
            {{- end }}
          env:
            {{- include "plimsoll.controllerEnv" . | nindent 12 }}
            {{- if $tls }}
            - {name: PLIMSOLL_CA, value: /etc/plimsoll/tls/ca.crt}
            {{- end }}
          ports:
            - {name: http, containerPort: 7480}
          resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 512Mi}}
          livenessProbe:
            {{- include "plimsoll.probe" (list . "/livez") | nindent 12 }}
          readinessProbe:
            {{- include "plimsoll.probe" (list . "/livez") | nindent 12 }}
      {{- if $tls }}
          volumeMounts:
            - {name: ca, mountPath: /etc/plimsoll/tls, readOnly: true}
            - {name: console, mountPath: /etc/plimsoll/console, readOnly: true}
      volumes:
        - {name: ca, secret: {secretName: {{ quote $tls }}, items: [{key: ca.crt, path: ca.crt}]}}
        - {name: console, secret: {secretName: {{ .Values.console.tlsSecret | default $name | quote }}, defaultMode: 288}}
      {{- end }}
{{- end }}
