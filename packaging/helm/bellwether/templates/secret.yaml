{{- $name := include "bellwether.name" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
{{- /* An earlier chart's Secret lacks the policy, so Helm would delete it while pods still need it. */}}
{{- $isOwn := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) .Release.Name }}
{{- /* That of an uninstalled release with the same `name` is used as it is, like its volumes. */}}
{{- $isKept := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $existing) .Chart.Name }}
{{- if or $isOwn (not (or .Values.clusterSecret $isKept)) }}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false" "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name "annotations" $keep) | nindent 2 }}
# Members with different secrets refuse each other. `helm template` cannot look up the existing secret and
# generates another, which Kubernetes must reject. Set clusterSecret in that case.
immutable: true
data:
  cluster: {{ dig "data" "cluster" (randAlphaNum 43 | b64enc) $existing }}
{{- end }}
