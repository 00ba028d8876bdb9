{{- $name := include "plimsoll.name" . }}
{{- $steps := list }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if regexMatch (printf "^%s-spu-[0-9]+$" $name) .metadata.name }}
{{- $n := splitList "-" .metadata.name | last }}
{{- if gt (atoi $n) (int $.Values.nodes.count) }}
{{- $steps = append $steps (dict "args" (list "spu" "drain" $n "--check")) }}
{{- end }}
{{- end }}
{{- end }}

{{- with $steps }}
# Fails the upgrade before it changes anything, if a node that would go is not drained. Helm prints the name.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "plimsoll.metadata" (list $ "drain-nodes-first") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    {{- include "plimsoll.jobPod" (list $ .) | nindent 4 }}
{{- end }}
