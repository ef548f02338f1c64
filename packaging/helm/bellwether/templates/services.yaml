{{- $name := include "bellwether.name" . -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name "labels" (dict "app" $name) "annotations" (.Values.service).annotations) | nindent 2 }}
spec:
  selector:
    app: {{ $name }}
    {{- /* Only where another release's backup pod has the same `app`, because the pods of earlier charts lack it. */}}
    {{- if hasSuffix "-backup" $name }}
    app.kubernetes.io/component: server
    {{- end }}
  # A named port leads to no other pod that has the same label.
  ports:
    - {name: client, port: 4000, targetPort: client}
    {{- if .Values.etcdPort }}
    - {name: etcd, port: 2379, targetPort: client}
    {{- end }}
---
# The names by which members find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" (print $name "-members") "labels" (dict "app" $name)) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports: [{name: member, port: 4000, targetPort: client}, {name: metrics, port: 4001, targetPort: health}]
