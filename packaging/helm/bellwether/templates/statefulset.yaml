{{- $name := include "bellwether.name" . -}}
{{- include "bellwether.checkAccess" . -}}
{{- include "bellwether.checkScaleDown" . -}}
# The members that remain must be a majority, so no more than one may be stopped on purpose.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    {{- include "bellwether.members" . | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "bellwether.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # The nodes of a new cluster wait for each other.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata:
      labels:
        {{- merge (dict "app" $name) (include "bellwether.podLabels" (list . "server") | fromYaml) | toYaml | nindent 8 }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "4001" }}
      # bellwether-members-service is a part of the members' URLs. Kustomize renames it with the Service (names.yaml).
      annotations:
        {{- merge (dict "bellwether-members-service" (print $name "-members")) (.Values.podAnnotations | default dict) $scrape | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      # A node uses this time only while its stop would cost the quorum.
      terminationGracePeriodSeconds: {{ include "bellwether.gracePeriod" . }}
      {{- include "bellwether.pod" . | nindent 6 }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  {{- include "bellwether.members" . | nindent 18 }}
        {{- end }}
      {{- if .Values.spreadOverZones }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            {{- include "bellwether.members" . | nindent 12 }}
      {{- end }}
      {{- if .Values.restore }}
      initContainers:
        {{- include "bellwether.restore" . | nindent 8 }}
      {{- end }}
      containers:
        - name: bellwether
          {{- include "bellwether.container" . | nindent 10 }}
          ports: [{name: client, containerPort: 4000}, {name: health, containerPort: 4001}]
          env:
            {{- include "bellwether.nodeEnv" . | nindent 12 }}
            {{- include "bellwether.temporaryEnv" . | nindent 12 }}
          volumeMounts:
            {{- include "bellwether.nodeMounts" . | nindent 12 }}
          {{- if .Values.rootPasswordSecret }}
          # Until this succeeds, the node serves no other pod, and the pod is not ready.
          # The check needs no login, and so survives a change of the password. It may wait a day for a quorum.
          startupProbe:
            exec:
              command:
                - sh
                - -c
                - >-
                  [ "$(unset BELLWETHER_USER BELLWETHER_PASSWORD_FILE; bellwether auth status)" = enabled ]
                  || bellwether auth enable </login/password
            failureThreshold: 86400
            periodSeconds: 1
            timeoutSeconds: 15
          {{- else }}
          # A node answers /livez within a second of its start, also while it reads a large store.
          startupProbe:
            httpGet: {path: /livez, port: health}
            failureThreshold: 60
            periodSeconds: 1
          {{- end }}
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            # The quorum gains nothing from a node that hangs.
            terminationGracePeriodSeconds: 45
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
          # The Service sends new connections to a stopping pod until kube-proxy has caught up.
          lifecycle:
            preStop: {exec: {command: [sleep, "3"]}}
      volumes:
        - name: secret
          secret: {secretName: {{ .Values.clusterSecret | default $name }}}
        {{- with .Values.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with include "bellwether.loginVolume" . }}{{ trim . | nindent 8 }}{{ end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
        {{- if .Values.restore }}
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
