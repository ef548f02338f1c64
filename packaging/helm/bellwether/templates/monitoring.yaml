{{- $name := include "bellwether.name" . }}
{{- if .Values.monitoring.podMonitor }}
---
# Its job is NAMESPACE/NAME, so each cluster has its own, as the rules and the dashboard expect.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  podMetricsEndpoints: [{port: health}]
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- .Values.monitoring.rules | nindent 2 }}
{{- end }}
