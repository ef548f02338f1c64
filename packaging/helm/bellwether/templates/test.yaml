{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: v1
kind: Pod
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" (print (include "bellwether.name" .) "-test") "component" "test" "labels" (include "bellwether.podLabels" (list . "test") | fromYaml) "annotations" (merge $hook (.Values.podAnnotations | default dict))) | nindent 2 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "bellwether.pod" . | nindent 2 }}
  containers:
    - name: test
      {{- include "bellwether.container" . | nindent 6 }}
      # A linearizable read needs a quorum, and `doctor` examines every member. Neither changes a key.
      command: [sh, -c, "bellwether get --prefix helm-test/ && bellwether doctor"]
      env:
        - {name: BELLWETHER_ENDPOINT, value: {{ include "bellwether.url" . | quote }}}
        {{- include "bellwether.clientEnv" . | indent 8 }}
      volumeMounts:
        {{- include "bellwether.clientMounts" . | indent 8 }}
  volumes:
    {{- include "bellwether.clientVolumes" . | indent 4 }}
