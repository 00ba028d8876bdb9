{{/* The name of the release's objects. It leaves room for their endings and for the hashes that Kubernetes adds. */}}
{{- define "plimsoll.name" -}}
{{- $name := ternary .Release.Name (printf "%s-plimsoll" .Release.Name) (contains "plimsoll" .Release.Name) -}}
{{- if gt (len $name) 40 }}{{ fail (printf "the name %s has more than 40 characters; choose a shorter name for the release" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* Takes (list $ COMPONENT). These labels never change, because selectors and claim templates can't. */}}
{{- define "plimsoll.labels" -}}
app.kubernetes.io/name: plimsoll
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "plimsoll.metadata" -}}
name: {{ include "plimsoll.name" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "plimsoll.labels" . | nindent 2 }}
{{- end }}

{{/* Takes (list $ COMPONENT). The name of this Service in DNS. */}}
{{- define "plimsoll.domain" -}}
{{- $ := first . -}}
{{ include "plimsoll.name" $ }}-{{ last . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}

{{/* Takes (list $ NUMBER). The address of the controller in the pod with this number. */}}
{{- define "plimsoll.controllerAddress" -}}
{{ include "plimsoll.name" (first .) }}-controller-{{ last . }}.{{ include "plimsoll.domain" (list (first .) "controller") }}:7001
{{- end }}

{{/* Takes (list $ NUMBER). The ids that the controller in this pod has had, the present one last, separated by spaces. */}}
{{- define "plimsoll.controllerIds" -}}
{{- $replaced := (first .).Values.controllers.replaced -}}
{{- $ids := list (toString (last .)) -}}
{{- range until (len $replaced) -}}
{{- with get $replaced (last $ids) }}{{ $ids = append $ids (toString (int .)) }}{{ end -}}
{{- end -}}
{{- join " " $ids -}}
{{- end }}

{{/* The name of the secret with the servers' certificate. Empty without TLS. */}}
{{- define "plimsoll.tlsSecret" -}}
{{- if .Values.tls.issuer }}{{ include "plimsoll.name" . }}-tls{{ else }}{{ .Values.tls.secret }}{{ end -}}
{{- end }}
