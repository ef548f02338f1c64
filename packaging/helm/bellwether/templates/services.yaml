{{- $name := include "bellwether.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: client, port: 4000}
    {{- if .Values.etcdPort }}
    - {name: etcd, port: 2379, targetPort: 4000}
    {{- end }}
---
# The names by which members find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels: {app: {{ $name }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports: [{name: member, port: 4000}, {name: metrics, port: 4001}]
