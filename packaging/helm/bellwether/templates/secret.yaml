{{- if not .Values.clusterSecret }}
{{- $name := include "bellwether.name" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
# Members with different secrets refuse each other. `helm template` cannot look up the existing secret and
# generates another, which Kubernetes must reject. Set clusterSecret in that case.
immutable: true
data:
  cluster: {{ dig "data" "cluster" (randAlphaNum 43 | b64enc) $existing }}
{{- end }}
