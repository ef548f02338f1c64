{{- $name := include "bellwether.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name) | nindent 2 }}
---
# A node reads the size of its own StatefulSet, to know which members there should be.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets, statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get]}
  # In a namespace that is being deleted, no pod returns, so none waits for another. This allows only its own.
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
  # An empty pod founds no cluster while the volume of a pod that does not run may hold one.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}}]
