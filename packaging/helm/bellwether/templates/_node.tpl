{{/* A node's settings. They must not depend on `replicas`, or scaling would restart every pod. */}}
{{- define "bellwether.nodeEnv" -}}
- name: MEMBERS_SERVICE
  valueFrom: {fieldRef: {fieldPath: "metadata.annotations['bellwether-members-service']"}}
- name: BELLWETHER_NODE_ID
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- {name: BELLWETHER_FOLLOW_STATEFUL_SET, value: "true"}
- {name: BELLWETHER_CLUSTER_SECRET_FILE, value: /secret/cluster}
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
{{- range $setting, $value := .Values.settings }}
- {name: BELLWETHER_{{ $setting }}, value: {{ include "bellwether.text" $value | quote }}}
{{- end }}
# For `kubectl exec POD -- bellwether get KEY`.
- {name: BELLWETHER_ENDPOINT, value: "{{ if .Values.tlsSecret }}$(BELLWETHER_ADVERTISE_URL){{ else }}http://127.0.0.1:4000{{ end }}"}
{{- include "bellwether.clientEnv" . }}
{{- end }}

{{- define "bellwether.nodeMounts" -}}
- {name: data, mountPath: /data}
- {name: secret, mountPath: /secret, readOnly: true}
{{- include "bellwether.clientMounts" . }}
{{- end }}

{{/*
The init container of a restore. A restore founds a cluster, so a pod that restored beside other members would
found a second one. Hence there is only one member while `restore` is set. The script enforces that, too, because
`kubectl scale` and `helm template` get around the checks before it.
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
  command:
    - sh
    - -ec
    - |
      if [ "$BELLWETHER_NODE_ID" != {{ $name }}-0 ]; then
        echo "remove the value restore before you add members"
        exit 1
      elif [ "$(cat /data/restored-from 2>/dev/null)" != "$BACKUP$RESTORE_AT" ]; then
        bellwether snapshot restore "/backups/$BACKUP" ${RESTORE_AT:+"--at=$RESTORE_AT"}
        echo "$BACKUP$RESTORE_AT" >/data/restored-from
      fi
  env:
    - {name: BACKUP, value: {{ quote .Values.restore }}}
    - {name: RESTORE_AT, value: {{ default "" .Values.restoreAt | quote }}}
    {{- include "bellwether.nodeEnv" . | nindent 4 }}
  volumeMounts:
    # Writable, because a compressed backup is unpacked there.
    - {name: backups, mountPath: /backups}
    {{- include "bellwether.nodeMounts" . | nindent 4 }}
{{- end }}
