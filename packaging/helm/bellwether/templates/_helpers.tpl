{{- define "bellwether.name" -}}
{{- $name := .Values.name | default .Release.Name }}
{{- /* The name begins those of Services and labels, and YAML must not read it as a boolean or null. */}}
{{- if or (not (regexMatch "^[a-z]([-a-z0-9]{0,44}[a-z0-9])?$" $name)) (has $name (list "true" "false" "null" "yes" "no" "on" "off" "y" "n")) }}
  {{- fail (printf "%q cannot name a cluster; add --set name=NAME with a letter and up to 45 more letters, digits or dashes" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* Removing a member needs a quorum before and after. Without one, Kubernetes would stop the pods anyway. */}}
{{- define "bellwether.checkScaleDown" -}}
{{- $name := include "bellwether.name" . }}
{{- $size := int .Values.replicas }}
{{- $now := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if and (gt $size 0) (lt $size $now) }}
  {{- $ready := 0 }}
  {{- range $ordinal := until $size }}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $ordinal) }}
    {{- range dig "status" "conditions" list $pod }}
      {{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = add1 $ready }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if le (mul $ready 2) $size }}
    {{- fail (printf "only %d of the %d pods that would remain are ready, which is no quorum; repair them first" $ready $size) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "bellwether.url" -}}
http{{ if .Values.tlsSecret }}s{{ end }}://{{ include "bellwether.name" . }}.{{ .Release.Namespace }}.svc:4000
{{- end }}

{{/* What all pods have in common. With bellwether.container, it meets the restricted Pod Security Standard. */}}
{{- define "bellwether.pod" -}}
# Otherwise Kubernetes sets variables such as BELLWETHER_PORT, which look like settings.
enableServiceLinks: false
securityContext:
  runAsUser: 10001
  runAsNonRoot: true
  fsGroup: 10001
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "bellwether.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | include "bellwether.text" }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
{{- end }}

{{/* Helm would print the number 5000000 of a values file as 5e+06. */}}
{{- define "bellwether.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{/* The variables, mounts and volumes with which the command line trusts the cluster and logs in. */}}
{{- define "bellwether.clientEnv" -}}
{{- if .Values.tlsSecret }}
- {name: BELLWETHER_CACERT, value: /tls/ca.crt}
{{- end }}
{{- if .Values.rootPasswordSecret }}
- {name: BELLWETHER_USER, value: root}
- {name: BELLWETHER_PASSWORD_FILE, value: /login/password}
{{- end }}
{{- end }}

{{- define "bellwether.clientMounts" -}}
{{- if .Values.tlsSecret }}
- {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- if .Values.rootPasswordSecret }}
- {name: login, mountPath: /login, readOnly: true}
{{- end }}
{{- end }}

{{- define "bellwether.clientVolumes" -}}
{{- with .Values.tlsSecret }}
- {name: tls, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- with .Values.rootPasswordSecret }}
- {name: login, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- end }}
