{{- $name := include "bellwether.name" . }}
{{- if .Values.monitoring.podMonitor }}
---
# Its job is NAMESPACE/NAME, so each cluster has its own, as the rules and the dashboard expect.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name "labels" .Values.monitoring.labels) | nindent 2 }}
spec:
  selector:
    {{- include "bellwether.members" . | nindent 4 }}
  podMetricsEndpoints: [{port: health}]
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name "labels" .Values.monitoring.labels) | nindent 2 }}
spec:
  {{- .Values.monitoring.rules | nindent 2 }}
{{- end }}
