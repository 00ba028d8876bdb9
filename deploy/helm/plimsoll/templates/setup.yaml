{{- if not .Values.stopped }}
{{- $name := include "plimsoll.name" . }}
{{- $formed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-formed" $name) }}
{{- $steps := list }}
{{- if not $formed }}
{{- $steps = append $steps (dict "args" (list "cluster" "wait" "--spus" (toString (int .Values.nodes.count)))) }}
{{- end }}
{{- /* Administrators come first, because a cluster that had no users takes no other first entry. */}}
{{- range $admin := list true false }}
{{- range $.Values.users }}
{{- if eq (.admin | default false) $admin }}
{{- $args := concat (list "user" "create" "--password-file" "/etc/plimsoll/user/password") (ternary (list "--admin") list $admin) (list "--" .name) }}
{{- $steps = append $steps (dict "args" $args "password" .secret) }}
{{- end }}
{{- end }}
{{- end }}
{{- $flags := dict "topic" "--topic" "group" "--group" "transactionalId" "--transactional-id" }}
{{- range $user := .Values.users }}
{{- range .permissions }}
{{- $args := list "acl" "add" (printf "--user=%s" $user.name) (printf "--allow=%s" (join "," .allow)) }}
{{- range $key, $value := omit . "allow" }}{{ $args = append $args (printf "%s=%s" (get $flags $key) $value) }}{{ end }}
{{- $steps = append $steps (dict "args" $args) }}
{{- end }}
{{- end }}

{{- with $steps }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "plimsoll.metadata" (list $ "setup") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    {{- include "plimsoll.jobPod" (list $ .) | nindent 4 }}
{{- end }}
{{- if not $formed }}
---
# Helm creates this when the Job has seen the cluster, and leaves it with the claims when it uninstalls. From then on,
# controllers with empty volumes never form a second cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "plimsoll.metadata" (list . "formed") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
data:
  PLIMSOLL_BOOTSTRAP: "false"
  PLIMSOLL_JOIN: "true"
{{- end }}
{{- end }}
