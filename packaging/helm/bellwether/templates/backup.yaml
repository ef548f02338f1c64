{{- /* During a restore, the first member has the volume, which perhaps only one machine can mount. */}}
{{- if and .Values.backup.claim (not .Values.restore) }}
{{- $name := printf "%s-backup" (include "bellwether.name" .) }}
# Not a CronJob, because only `snapshot save --every` deletes old backups.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name "component" "backup") | nindent 2 }}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata:
      labels:
        {{- merge (dict "app" $name) (include "bellwether.podLabels" (list . "backup") | fromYaml) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # An interrupted backup does no harm, because a file gets its name only when it is complete.
      terminationGracePeriodSeconds: 1
      {{- include "bellwether.pod" . | nindent 6 }}
      containers:
        - name: backup
          {{- include "bellwether.container" . | nindent 10 }}
          # A new cluster refuses the login until it has turned on authentication, and that would end the schedule.
          command:
            - sh
            - -c
            - |
              until bellwether status; do sleep 2; done
              exec bellwether snapshot save {{ if .Values.backup.follow }}--follow {{ end }}--every {{ .Values.backup.every }} --keep {{ int .Values.backup.keep }} /backups
          env:
            - {name: BELLWETHER_ENDPOINT, value: {{ include "bellwether.url" . | quote }}}
            - {name: TMPDIR, value: /backups}
            {{- include "bellwether.clientEnv" . | indent 12 }}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            {{- include "bellwether.clientMounts" . | indent 12 }}
      volumes:
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}}
        {{- include "bellwether.clientVolumes" . | indent 8 }}
{{- end }}
