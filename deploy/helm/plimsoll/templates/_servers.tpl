{{/*
The objects that controllers and storage nodes have in common. Takes a dict:
  root     the context of the chart
  kind     controller or spu
  values   .Values.controllers or .Values.nodes
  ports    numbers by name; the server's own port is `plimsoll`
  env, envFrom, volumes, mounts   further items of these lists, as YAML
*/}}
{{- define "plimsoll.servers" -}}
{{- $ := .root -}}
{{- $it := list $ .kind -}}
{{- $name := printf "%s-%s" (include "plimsoll.name" $) .kind -}}
{{- $tls := include "plimsoll.tlsSecret" $ -}}
{{- $settings := include "plimsoll.settings" .values.settings -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "plimsoll.metadata" $it | nindent 2 }}
data:
  settings.toml: {{ toJson $settings }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "plimsoll.metadata" $it | nindent 2 }}
spec:
  clusterIP: None
  # Servers must find each other to become ready, and a server that waits for its turn to stop still serves.
  publishNotReadyAddresses: true
  selector:
    {{- include "plimsoll.labels" $it | nindent 4 }}
  ports:
    {{- range $port, $number := .ports }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "plimsoll.metadata" $it | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "plimsoll.labels" $it | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "plimsoll.metadata" $it | nindent 2 }}
  annotations:
    plimsoll/claim-size: {{ .values.storage.size | quote }}
spec:
  serviceName: {{ $name }}
  replicas: {{ if $.Values.stopped }}0{{ else }}{{ .values.count }}{{ end }}
  ordinals: {start: 1}
  # A pod that can't start must not keep the others from starting.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "plimsoll.labels" $it | nindent 6 }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with .values.storage.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .values.storage.size | quote }}}}
  template:
    metadata:
      labels:
        {{- include "plimsoll.labels" $it | nindent 8 }}
      annotations:
        plimsoll/settings: {{ sha256sum $settings | quote }}
        {{- with $.Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "plimsoll.pod" $ | nindent 6 }}
      serviceAccountName: {{ include "plimsoll.name" $ }}-server
      terminationGracePeriodSeconds: {{ add $.Values.stopWaitSeconds 120 }}
      nodeSelector: {{ toJson .values.nodeSelector }}
      tolerations: {{ toJson .values.tolerations }}
      {{- if $.Values.oneServerPerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "plimsoll.labels" $it | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "plimsoll.labels" $it | nindent 14 }}
      containers:
        - name: {{ .kind }}
          {{- include "plimsoll.container" $ | nindent 10 }}
          args: [{{ .kind }}, run, --config, /etc/plimsoll/settings/settings.toml]
          {{- with .envFrom }}
          envFrom:
            {{- . | trim | nindent 12 }}
          {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PLIMSOLL_DATA_DIR, value: /var/lib/plimsoll/data}
            - {name: PLIMSOLL_LISTEN, value: "0.0.0.0:{{ .ports.plimsoll }}"}
            - {name: PLIMSOLL_ADVERTISE, value: "$(POD_NAME).{{ include "plimsoll.domain" $it }}:{{ .ports.plimsoll }}"}
            - {name: PLIMSOLL_HTTP_LISTEN, value: "0.0.0.0:{{ .ports.http }}"}
            {{- if $.Values.monitoring.enabled }}
            - {name: PLIMSOLL_MONITORING, value: "true"}
            {{- end }}
            {{- if $tls }}
            - {name: PLIMSOLL_TLS_CA, value: /etc/plimsoll/tls/ca.crt}
            - {name: PLIMSOLL_TLS_CERT, value: /etc/plimsoll/tls/tls.crt}
            - {name: PLIMSOLL_TLS_KEY, value: /etc/plimsoll/tls/tls.key}
            - {name: PLIMSOLL_TLS_SERVER_NAME, value: "*.{{ include "plimsoll.domain" (list $ "controller") }}"}
            {{- include "plimsoll.loginEnv" $ | nindent 12 }}
            {{- end }}
            {{- with .env }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- range .values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            {{- range $port, $number := .ports }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
          resources: {{ toJson .values.resources }}
          # /livez answers during recovery, on a full disk and without the other servers.
          livenessProbe:
            {{- include "plimsoll.probe" (list $ "/livez") | nindent 12 }}
            periodSeconds: 5
            failureThreshold: 12
            # A server that hangs serves nobody, so it does not wait for its turn.
            terminationGracePeriodSeconds: 30
          readinessProbe:
            {{- include "plimsoll.probe" (list $ "/readyz") | nindent 12 }}
            periodSeconds: 2
            failureThreshold: 3
          # Neither a rolling update nor `kubectl delete` looks at the disruption budget. So each pod waits by itself.
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/plimsoll, cluster, take-turn, --wait, {{ int $.Values.stopWaitSeconds }}s]
          volumeMounts:
            - {name: data, mountPath: /var/lib/plimsoll}
            - {name: settings, mountPath: /etc/plimsoll/settings, readOnly: true}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/plimsoll/tls, readOnly: true}
            {{- end }}
            {{- with .mounts }}
            {{- . | trim | nindent 12 }}
            {{- end }}
      volumes:
        - {name: settings, configMap: {name: {{ $name }}}}
        {{- if $tls }}
        - {name: tls, secret: {secretName: {{ quote $tls }}, defaultMode: 288}}
        {{- end }}
        {{- with .volumes }}
        {{- . | trim | nindent 8 }}
        {{- end }}
{{- end }}
