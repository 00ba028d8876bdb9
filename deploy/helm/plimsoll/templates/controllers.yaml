{{- define "plimsoll.controllers.envFrom" }}
- configMapRef: {name: {{ include "plimsoll.name" . }}-members}
- configMapRef: {name: {{ include "plimsoll.name" . }}-formed, optional: true}
{{- end }}

{{- $admins := list }}
{{- range .Values.users }}{{ if .admin }}{{ $admins = append $admins .name }}{{ end }}{{ end }}
{{- $members := list }}
{{- $replacements := list }}
{{- range untilStep 1 (int (add1 .Values.controllers.count)) 1 }}
{{- $ids := include "plimsoll.controllerIds" (list $ .) | splitList " " }}
{{- $member := printf "%s@%s" (last $ids) (include "plimsoll.controllerAddress" (list $ .)) }}
{{- $members = append $members $member }}
{{- with initial $ids }}
{{- $replacements = append $replacements (dict "args" (list "controller" "add" $member "--replaces" (last .))) }}
{{- end }}
{{- end -}}

# A controller reads this at each start, and finds its id by its address. A change restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "plimsoll.metadata" (list . "members") | nindent 2 }}
data:
  PLIMSOLL_CONTROLLER: {{ join "," $members | quote }}
  # The ConfigMap "formed" overrides this.
  PLIMSOLL_BOOTSTRAP: "true"
  {{- with $admins }}
  # The cluster is closed before the Job has made the users.
  PLIMSOLL_FIRST_ADMIN: {{ first . | quote }}
  {{- end }}
---
{{ include "plimsoll.servers" (dict
  "root" . "kind" "controller" "values" .Values.controllers
  "ports" (dict "plimsoll" 7001 "http" 7201)
  "envFrom" (include "plimsoll.controllers.envFrom" .)) }}
{{- with $replacements }}
{{- $pod := include "plimsoll.jobPod" (list $ .) }}
---
# This is no hook: `helm upgrade --wait` would wait for the new controller before it runs one.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "plimsoll.metadata" (list $ (printf "replace-%s" (sha256sum $pod | trunc 6))) | nindent 2 }}
spec:
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
{{- end }}
