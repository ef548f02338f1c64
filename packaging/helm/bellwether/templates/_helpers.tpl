{{- define "bellwether.name" -}}
{{- $name := .Values.name | default .Release.Name }}
{{- /* The name begins those of Services and labels, and YAML must not read it as a boolean or null. */}}
{{- if or (not (regexMatch "^[a-z]([-a-z0-9]{0,44}[a-z0-9])?$" $name)) (has $name (list "true" "false" "null" "yes" "no" "on" "off" "y" "n")) }}
  {{- fail (printf "%q cannot name a cluster; add --set name=NAME with a letter and up to 45 more letters, digits or dashes" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The labels of a pod, without those that change with the chart. Takes the root context and a component. */}}
{{- define "bellwether.podLabels" -}}
{{- $root := first . }}
{{- $own := dict "app.kubernetes.io/name" $root.Chart.Name "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" (last .) }}
{{- merge $own ($root.Values.podLabels | default dict) ($root.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* An object's metadata. Takes `root`, `name`, and optionally `component`, `labels` and `annotations`. */}}
{{- define "bellwether.metadata" -}}
{{- $values := .root.Values }}
{{- $own := dict "app.kubernetes.io/name" .root.Chart.Name "app.kubernetes.io/instance" .root.Release.Name }}
{{- $_ := set $own "app.kubernetes.io/component" (.component | default "server") }}
{{- $_ := set $own "app.kubernetes.io/version" .root.Chart.AppVersion }}
{{- $_ := set $own "app.kubernetes.io/managed-by" .root.Release.Service }}
{{- $_ := set $own "helm.sh/chart" (printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_") -}}
name: {{ .name }}
namespace: {{ quote .root.Release.Namespace }}
labels:
  {{- merge (dict) (.labels | default dict) $own ($values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge (dict) (.annotations | default dict) ($values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/*
Selects the members. `app` alone also fits the backup pod of the release `kv` if this one is `kv-backup`, and the
pods of earlier charts have no other label of ours.
*/}}
{{- define "bellwether.members" -}}
matchLabels: {app: {{ include "bellwether.name" . }}}
matchExpressions: [{key: statefulset.kubernetes.io/pod-name, operator: Exists}]
{{- end }}

{{/*
A value, given the root context, its key, and its default. `helm upgrade --reuse-values` hides the defaults of this
chart behind those of the earlier one, and only there does a missing key not mean that the user has removed it.
*/}}
{{- define "bellwether.valueOr" -}}
{{- $values := (first .).Values }}
{{- $value := get $values (index . 1) | default dict }}
{{- hasKey $values "chartDefaults" | ternary $value (mergeOverwrite (last .) $value) | toYaml }}
{{- end }}

{{- define "bellwether.checkAccess" -}}
{{- if not (or .Values.rootPasswordSecret .Values.allowAnonymous) }}
  {{- fail "any pod could read and write every key; add --set rootPasswordSecret=NAME with a Secret whose key `password` is that of root, or --set allowAnonymous=true if the store is to be open" }}
{{- end }}
{{- end }}

{{/* This only fails early. The pods themselves do not leave while that would cost the quorum. */}}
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
  {{- $default := dict "runAsUser" 10001 "runAsNonRoot" true "fsGroup" 10001 "seccompProfile" (dict "type" "RuntimeDefault") }}
  {{- include "bellwether.valueOr" (list . "podSecurityContext" $default) | nindent 2 }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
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
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  {{- $default := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
  {{- include "bellwether.valueOr" (list . "securityContext" $default) | nindent 2 }}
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
- {name: BELLWETHER_CACERT, value: /tls}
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
# Without the private key. Not every issuer writes ca.crt.
- name: tls
  secret:
    secretName: {{ quote . }}
    optional: true
    items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}]
{{- end }}
{{- include "bellwether.loginVolume" . }}
{{- end }}

{{- define "bellwether.loginVolume" -}}
{{- with .Values.rootPasswordSecret }}
- {name: login, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- end }}
