{{/* Takes a list of hosts. Clients do not accept an IP address among the DNS names. */}}
{{- define "plimsoll.hostNames" }}
{{- $addresses := list }}
{{- $names := list }}
{{- range uniq . }}
{{- if regexMatch "^[0-9]+([.][0-9]+){3}$" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
  dnsNames: {{ toJson $names }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
{{- end }}

{{- with .Values.tls.issuer }}
{{- $name := include "plimsoll.name" $ }}
{{- $names := list (printf "*.%s" (include "plimsoll.domain" (list $ "controller"))) (printf "*.%s" (include "plimsoll.domain" (list $ "spu"))) }}
{{- $kafka := printf "%s-kafka" $name }}
{{- $names = concat $names (list $kafka (printf "%s.%s" $kafka $.Release.Namespace) (printf "%s.%s.svc" $kafka $.Release.Namespace) (include "plimsoll.domain" (list $ "kafka"))) }}
{{- if $.Values.external.type }}
{{- range untilStep 1 (int (add1 $.Values.nodes.count)) 1 }}
{{- $names = append $names ($.Values.external.host | replace "{n}" (toString .)) }}
{{- end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "plimsoll.metadata" (list $ "tls") | nindent 2 }}
spec:
  secretName: {{ $name }}-tls
  issuerRef: {{ toJson . }}
  commonName: {{ $name }}
  usages: [digital signature, key encipherment, server auth, client auth]
  {{- include "plimsoll.hostNames" $names }}
{{- if and $.Values.console.enabled (not $.Values.console.tlsSecret) }}
---
# The key of the servers allows everything, so the console gets its own.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "plimsoll.metadata" (list $ "console") | nindent 2 }}
spec:
  secretName: {{ $name }}-console
  issuerRef: {{ toJson . }}
  commonName: {{ $name }}-console
  usages: [digital signature, key encipherment, server auth]
  {{- include "plimsoll.hostNames" (prepend $.Values.console.hosts (include "plimsoll.domain" (list $ "console"))) }}
{{- end }}
{{- end }}
