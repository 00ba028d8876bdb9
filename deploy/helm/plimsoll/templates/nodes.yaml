{{- define "plimsoll.nodes.env" }}
{{- $host := printf "$(POD_NAME).%s" (include "plimsoll.domain" (list . "spu")) }}
{{- $listeners := list }}
{{- if .Values.tls.plaintextInside }}
{{- $listeners = append $listeners (printf "name=plaintext listen=0.0.0.0:9093 advertise=%s:9093 security=plaintext" $host) }}
{{- end }}
{{- with .Values.external }}
{{- if .type }}
{{- $outside := .host | replace "{n}" "$(PLIMSOLL_ID)" | default "$(HOST_IP)" }}
{{- $port := ternary (printf "%d+$(PLIMSOLL_ID)" (int .nodePortBase)) "9094" (eq .type "NodePort") }}
{{- $listeners = append $listeners (printf "name=external listen=0.0.0.0:9094 advertise=%s:%s" $outside $port) }}
{{- end }}
{{- end }}
{{ include "plimsoll.controllerEnv" . }}
- {name: PLIMSOLL_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
{{- if not .Values.nodes.settings.rack }}
- {name: PLIMSOLL_RACK, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
{{- end }}
- {name: PLIMSOLL_KAFKA_LISTEN, value: "0.0.0.0:9092"}
- {name: PLIMSOLL_KAFKA_ADVERTISE, value: "{{ $host }}:9092"}
{{- with $listeners }}
- {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
- {name: PLIMSOLL_KAFKA_LISTENER, value: {{ join "," . | quote }}}
{{- end }}
{{- range $key, $ending := dict "url" "" "region" "_REGION" "endpoint" "_ENDPOINT" "role" "_ROLE" }}
{{- with get $.Values.objectStore $key }}
- {name: PLIMSOLL_OBJECT_STORE{{ $ending }}, value: {{ toString . | replace "$" "$$" | quote }}}
{{- end }}
{{- end }}
{{- if .Values.objectStore.secret }}
- {name: PLIMSOLL_OBJECT_STORE_CREDENTIALS, value: /etc/plimsoll/object-store/credentials}
{{- end }}
{{- end }}

{{- $ports := dict "plimsoll" 7011 "http" 7201 "kafka" 9092 }}
{{- if .Values.tls.plaintextInside }}{{ $_ := set $ports "plaintext" 9093 }}{{ end }}
{{- if .Values.external.type }}{{ $_ := set $ports "external" 9094 }}{{ end }}
{{- $servers := dict "root" . "kind" "spu" "values" .Values.nodes "ports" $ports "env" (include "plimsoll.nodes.env" .) }}
{{- with .Values.objectStore.secret }}
{{- $_ := set $servers "volumes" (printf "- {name: object-store, secret: {secretName: %q, defaultMode: 288}}" .) }}
{{- $_ := set $servers "mounts" "- {name: object-store, mountPath: /etc/plimsoll/object-store, readOnly: true}" }}
{{- end -}}

{{ include "plimsoll.servers" $servers }}
---
# For bootstrap.servers. Clients then connect to each node under its own name.
apiVersion: v1
kind: Service
metadata:
  {{- include "plimsoll.metadata" (list . "kafka") | nindent 2 }}
spec:
  selector:
    {{- include "plimsoll.labels" (list . "spu") | nindent 4 }}
  ports:
    {{- range $port, $number := pick $ports "kafka" "plaintext" }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
{{- with $external := .Values.external }}
{{- range $n := ternary (untilStep 1 (int (add1 $.Values.nodes.count)) 1) list (ne .type "") }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "plimsoll.metadata" (list $ (printf "external-%d" $n)) | nindent 2 }}
  annotations: {{ toJson $external.annotations | replace "{n}" (toString $n) }}
spec:
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "plimsoll.name" $ }}-spu-{{ $n }}
  ports:
    - name: external
      port: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePortBase $n }}
      {{- end }}
{{- end }}
{{- end }}
