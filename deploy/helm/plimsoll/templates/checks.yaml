{{- /* Mistakes that the schema can't see. This file makes no object. */}}
{{- $name := include "plimsoll.name" . }}
{{- $tls := include "plimsoll.tlsSecret" . }}
{{- $v := .Values }}

{{- if and $v.restoreAs (not $v.stopped) }}
{{- fail "restoreAs needs stopped: true; to start the restored cluster, empty restoreAs" }}
{{- end }}
{{- if and $v.tls.secret $v.tls.issuer }}
{{- fail "set only one of tls.secret and tls.issuer" }}
{{- end }}
{{- if and $v.tls.plaintextInside (or (not $tls) $v.users) }}
{{- fail "tls.plaintextInside needs TLS, and excludes users: nobody can log in without TLS" }}
{{- end }}
{{- if $v.users }}
{{- if not $tls }}{{ fail "users need tls.secret or tls.issuer" }}{{ end }}
{{- $admins := 0 }}
{{- range $v.users }}{{ if .admin }}{{ $admins = add1 $admins }}{{ end }}{{ end }}
{{- if not $admins }}{{ fail "one of the users needs admin: true, or no permission would be enforced" }}{{ end }}
{{- end }}
{{- if and (eq $v.external.type "LoadBalancer") (not (contains "{n}" $v.external.host)) }}
{{- fail "each node gets its own load balancer, so external.host needs {n}, such as kafka-{n}.example.com" }}
{{- end }}
{{- if and $v.external.type $tls (not $v.external.host) }}
{{- fail "with TLS, set external.host: the addresses of the hosts are not in the certificate" }}
{{- end }}
{{- if and $v.console.enabled $v.tls.secret (not $v.console.tlsSecret) }}
{{- fail "with tls.secret, the console needs its own certificate in console.tlsSecret" }}
{{- end }}
{{- if and (compact (values $v.objectStore)) (not $v.objectStore.url) }}
{{- fail "the object store needs objectStore.url" }}
{{- end }}
{{- if and $v.objectStore.secret $v.objectStore.role }}
{{- fail "set only one of objectStore.secret and objectStore.role" }}
{{- end }}
{{- /* With --reuse-values, an older release lacks `insecure`. */}}
{{- if not (or $v.users ($v.insecure).inside $v.tls.plaintextInside) }}
{{- fail "without users, everyone who can connect may read and delete all records; set `users` with tls.issuer or tls.secret, or accept that with insecure.inside=true" }}
{{- end }}
{{- if and $v.external.type (not $tls) (not ($v.insecure).outside) }}
{{- fail "without TLS, everyone who reaches the external ports may read and delete all records; set tls.issuer or tls.secret, or accept that with insecure.outside=true" }}
{{- end }}

{{- with lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-members" $name) }}
{{- if ne (len (splitList "," .data.PLIMSOLL_CONTROLLER)) (int $v.controllers.count) }}
{{- fail "controllers.count can't be changed after the installation" }}
{{- end }}
{{- end }}
{{- $ids := list }}
{{- range untilStep 1 (int (add1 $v.controllers.count)) 1 }}
{{- $ids = concat $ids (include "plimsoll.controllerIds" (list $ .) | splitList " ") }}
{{- end }}
{{- if ne (len (uniq $ids)) (int (add $v.controllers.count (len $v.controllers.replaced))) }}
{{- fail "controllers.replaced must give the id of a controller a new id that was never used" }}
{{- end }}

{{- range $kind, $key := dict "controller" "controllers" "spu" "nodes" }}
{{- $values := get $v $key }}
{{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace (printf "%s-%s" $name $kind) }}
{{- if ne (dig "annotations" "plimsoll/claim-size" "" .metadata) $values.storage.size }}
{{- fail (printf "Kubernetes can't change the claims of a StatefulSet; enlarge each claim, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Release.IsInstall (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-formed" $name)) }}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-controller-1" $name)) }}
{{- fail (printf "an earlier release has formed a cluster, but its claims are gone; for a new cluster, run `kubectl delete configmap %s-formed`" $name) }}
{{- end }}
{{- end }}
