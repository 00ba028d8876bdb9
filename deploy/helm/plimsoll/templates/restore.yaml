{{- /* One Job for each claim, because the volumes may be bound to different hosts. Each can be repeated. */}}
{{- with $id := .Values.restoreAs }}
{{- range $kind, $values := dict "controller" $.Values.controllers "spu" $.Values.nodes }}
{{- range $n := untilStep 1 (int (add1 $values.count)) 1 }}
{{- $claim := printf "data-%s-%s-%d" (include "plimsoll.name" $) $kind $n }}
{{- $step := dict "claim" $claim "args" (list "cluster" "restore" "--new-id" $id "/var/lib/plimsoll/data") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "plimsoll.metadata" (list $ (printf "restore-%s-%d" $kind $n)) | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 1
  template:
    {{- include "plimsoll.jobPod" (list $ (list $step)) | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
