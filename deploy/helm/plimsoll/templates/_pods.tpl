{{/* Fields of every pod. Together with plimsoll.container they meet the security level `restricted`. */}}
{{- define "plimsoll.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  {{- /* `any` becomes 0. With --reuse-values, an older release lacks the value. */}}
  {{- with .Values.userId | default 65532 | int64 }}
  runAsUser: {{ . }}
  runAsGroup: {{ . }}
  fsGroup: {{ . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "plimsoll.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: IfNotPresent
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The controllers without their ids, so that replacing one restarts no other pod. */}}
{{- define "plimsoll.controllerEnv" -}}
{{- $all := list -}}
{{- range untilStep 1 (int (add1 .Values.controllers.count)) 1 -}}
{{- $all = append $all (include "plimsoll.controllerAddress" (list $ .)) -}}
{{- end -}}
- {name: PLIMSOLL_CONTROLLER, value: {{ join "," $all | quote }}}
{{- end }}

{{/* Commands in hooks and in `kubectl exec` log in with the certificate of the servers. */}}
{{- define "plimsoll.loginEnv" -}}
- {name: PLIMSOLL_CA, value: /etc/plimsoll/tls/ca.crt}
- {name: PLIMSOLL_CERT, value: /etc/plimsoll/tls/tls.crt}
- {name: PLIMSOLL_KEY, value: /etc/plimsoll/tls/tls.key}
{{- end }}

{{/* Takes (list $ PATH). The kubelet does not check the certificate. */}}
{{- define "plimsoll.probe" -}}
httpGet: {path: {{ last . }}, port: http, scheme: {{ if include "plimsoll.tlsSecret" (first .) }}HTTPS{{ else }}HTTP{{ end }}}
timeoutSeconds: 5
{{- end }}

{{/* Takes a map, and writes it as TOML. toToml would turn whole numbers into fractions. */}}
{{- define "plimsoll.settings" -}}
{{- range $key, $value := . }}
{{ $key }} = {{ toRawJson $value }}
{{- end }}
{{- end }}

{{/*
The pod of a Job. Takes (list $ STEPS). Each step has `args` for the program, and perhaps the secret of a `password`,
or a `claim` with data.
The steps run one after the other, and each can be repeated.
*/}}
{{- define "plimsoll.jobPod" -}}
{{- $ := first . -}}
{{- $steps := last . -}}
{{- $tls := include "plimsoll.tlsSecret" $ -}}
metadata:
  labels:
    {{- include "plimsoll.labels" (list $ "job") | nindent 4 }}
  {{- with $.Values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "plimsoll.pod" $ | nindent 2 }}
  restartPolicy: Never
  {{- $claim := (first $steps).claim | default "" }}
  {{- $beside := ternary $.Values.nodes $.Values.controllers (regexMatch "-spu-[0-9]+$" $claim) }}
  nodeSelector: {{ toJson $beside.nodeSelector }}
  tolerations: {{ toJson $beside.tolerations }}
  {{- range $at, $step := $steps }}
  {{- if eq (add1 $at) (len $steps) }}
  containers:
  {{- else if eq $at 0 }}
  initContainers:
  {{- end }}
    - name: step-{{ add1 $at }}
      {{- include "plimsoll.container" $ | nindent 6 }}
      {{- /* Kubernetes would read $(NAME) as a variable. */}}
      args: {{ toJson $step.args | replace "$" "$$" }}
      resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 256Mi}}
      env:
        {{- include "plimsoll.controllerEnv" $ | nindent 8 }}
      {{- if $claim }}
      volumeMounts: [{name: data, mountPath: /var/lib/plimsoll}]
      {{- else if $tls }}
        {{- include "plimsoll.loginEnv" $ | nindent 8 }}
      volumeMounts:
        - {name: tls, mountPath: /etc/plimsoll/tls, readOnly: true}
        {{- if $step.password }}
        - {name: password-{{ $at }}, mountPath: /etc/plimsoll/user, readOnly: true}
        {{- end }}
      {{- end }}
  {{- end }}
  {{- if $claim }}
  volumes: [{name: data, persistentVolumeClaim: {claimName: {{ $claim }}}}]
  {{- else if $tls }}
  volumes:
    - {name: tls, secret: {secretName: {{ quote $tls }}, defaultMode: 288}}
    {{- range $at, $step := $steps }}
    {{- with $step.password }}
    - {name: password-{{ $at }}, secret: {secretName: {{ quote . }}, defaultMode: 288}}
    {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
