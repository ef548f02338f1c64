{{- define "bellwether.gracePeriod" -}}
{{ .Values.terminationGracePeriodSeconds | default 600 | int }}
{{- end }}

{{/* A node's settings. They must not depend on `replicas`, or scaling would restart every pod. */}}
{{- define "bellwether.nodeEnv" -}}
{{- $settings := .Values.settings | default dict -}}
- name: MEMBERS_SERVICE
  valueFrom: {fieldRef: {fieldPath: "metadata.annotations['bellwether-members-service']"}}
- name: BELLWETHER_NODE_ID
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- {name: BELLWETHER_FOLLOW_STATEFUL_SET, value: "true"}
- {name: TERMINATION_GRACE_PERIOD_SECONDS, value: {{ include "bellwether.gracePeriod" . | quote }}}
{{- if .Values.restore }}
- {name: RESTORE_REQUESTED, value: "true"}
{{- end }}
- {name: BELLWETHER_CLUSTER_SECRET_FILE, value: /secret/cluster}
{{- if .Values.rootPasswordSecret }}
# Without the image's address, a node refuses other pods while authentication is off.
- {name: BELLWETHER_DEFAULT_LISTEN, value: ""}
{{- else if not (or (hasKey $settings "LISTEN") (hasKey $settings "BELLWETHER_LISTEN")) }}
# Anybody may use the store, under any of the Service's names.
- {name: BELLWETHER_LISTEN, value: "::"}
{{- end }}
# Probes and Prometheus have no certificate, so they need a port without TLS.
- {name: BELLWETHER_LISTEN_METRICS_URLS, value: "http://[::]:4001"}
{{- if .Values.tlsSecret }}
- {name: BELLWETHER_CERT_FILE, value: /tls/tls.crt}
- {name: BELLWETHER_KEY_FILE, value: /tls/tls.key}
# A wildcard in a certificate needs at least two labels after it.
- name: BELLWETHER_ADVERTISE_URL
  value: https://$(BELLWETHER_NODE_ID).$(MEMBERS_SERVICE).{{ .Release.Namespace }}.svc:4000
{{- else }}
- name: BELLWETHER_ADVERTISE_URL
  value: http://$(BELLWETHER_NODE_ID).$(MEMBERS_SERVICE):4000
{{- end }}
{{- range $setting, $value := $settings }}
- {name: BELLWETHER_{{ trimPrefix "BELLWETHER_" $setting }}, value: {{ include "bellwether.text" $value | quote }}}
{{- end }}
# For `kubectl exec POD -- bellwether get KEY`.
- {name: BELLWETHER_ENDPOINT, value: "{{ if .Values.tlsSecret }}$(BELLWETHER_ADVERTISE_URL){{ else }}http://127.0.0.1:4000{{ end }}"}
{{- include "bellwether.clientEnv" . }}
{{- end }}

{{/*
The root file system is read-only, and commands such as `import -` need temporary files. These have no names, so they
can share the data volume. With an emptyDir, `kubectl drain` would refuse the pod.
*/}}
{{- define "bellwether.temporaryEnv" -}}
{{- $dir := "/data" }}
{{- range .Values.extraVolumeMounts }}{{ if eq (clean .mountPath) "/tmp" }}{{ $dir = "/tmp" }}{{ end }}{{ end -}}
- {name: TMPDIR, value: {{ $dir }}}
{{- end }}

{{- define "bellwether.nodeMounts" -}}
- {name: data, mountPath: /data}
- {name: secret, mountPath: /secret, readOnly: true}
{{- include "bellwether.clientMounts" . }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/*
The init container of a restore. The checks here only fail early, because `helm template` and `helm rollback` get
around them. `--once` decides. There is one member meanwhile, because perhaps only one machine can mount the backups.
*/}}
{{- define "bellwether.restore" -}}
{{- $name := include "bellwether.name" . }}
{{- if .Release.IsUpgrade }}
  {{- fail "only `helm install` can restore a backup; if the restore is done, add --set restore=" }}
{{- else if or (ne (int .Values.replicas) 1) (not .Values.backup.claim) }}
  {{- fail "restore needs backup.claim and replicas=1; add the other members with an upgrade afterwards" }}
{{- end }}
{{- range $ordinal := until 3 }}
  {{- $claim := printf "data-%s-%d" $name $ordinal }}
  {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
    {{- fail (printf "the claim %s may hold an earlier cluster; restore under another name" $claim) }}
  {{- end }}
{{- end -}}
- name: restore
  {{- include "bellwether.container" . | nindent 2 }}
  command: [bellwether, snapshot, restore, /backups/$(BACKUP), --once=/backups{{ if .Values.restoreAt }}, --at=$(RESTORE_AT){{ end }}
    {{- with .Values.restoreBumpRevision }}, {{ printf "--bump-revision=%d" (int64 .) }}{{ end }}
    {{- if .Values.restoreLowerRevisions }}, --lower-revisions{{ end }}]
  env:
    - {name: BACKUP, value: {{ quote .Values.restore }}}
    - {name: RESTORE_AT, value: {{ default "" .Values.restoreAt | quote }}}
    {{- include "bellwether.nodeEnv" . | nindent 4 }}
  volumeMounts:
    # Writable, because a compressed backup may be unpacked there, and the restore is recorded.
    - {name: backups, mountPath: /backups}
    {{- include "bellwether.nodeMounts" . | nindent 4 }}
{{- end }}
