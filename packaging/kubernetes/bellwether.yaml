# Three nodes in Kubernetes. Clients use http://bellwether:4000.
# Do not edit: packaging/kubernetes/generate makes this file from the Helm chart.
#
# Build the image (docs/guides/kubernetes.md), and create the secret of the members and the password of root:
#
#   kubectl create secret generic bellwether --from-literal=cluster="$(openssl rand -base64 32)"
#   kubectl create secret generic bellwether-root --from-literal=password="$(openssl rand -base64 24)"
#   kubectl apply -f packaging/kubernetes/bellwether.yaml
#
# kustomization.yaml makes the secrets, too, and is a base for overlays.
---
# The members that remain must be a majority, so no more than one may be stopped on purpose.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bellwether
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: bellwether}
    matchExpressions: [{key: statefulset.kubernetes.io/pod-name, operator: Exists}]
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bellwether
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
---
# A node reads the size of its own StatefulSet, to know which members there should be.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bellwether
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
rules:
  - {apiGroups: [apps], resources: [statefulsets, statefulsets/scale], resourceNames: [bellwether], verbs: [get]}
  # In a namespace that is being deleted, no pod returns, so none waits for another. This allows only its own.
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
  # An empty pod founds no cluster while the volume of a pod that does not run may hold one.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bellwether
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: bellwether}
subjects: [{kind: ServiceAccount, name: bellwether}]
---
apiVersion: v1
kind: Service
metadata:
  name: bellwether
  labels:
    app: bellwether
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
spec:
  selector:
    app: bellwether
  # A named port leads to no other pod that has the same label.
  ports:
    - {name: client, port: 4000, targetPort: client}
---
# The names by which members find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: bellwether-members
  labels:
    app: bellwether
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: bellwether}
  ports: [{name: member, port: 4000, targetPort: client}, {name: metrics, port: 4001, targetPort: health}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bellwether
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: bellwether
    app.kubernetes.io/name: bellwether
    app.kubernetes.io/version: 0.11.0
spec:
  serviceName: bellwether-members
  replicas: 3
  # The nodes of a new cluster wait for each other.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: bellwether}}
  template:
    metadata:
      labels:
        app: bellwether
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: bellwether
        app.kubernetes.io/name: bellwether
      # bellwether-members-service is a part of the members' URLs. Kustomize renames it with the Service (names.yaml).
      annotations:
        bellwether-members-service: bellwether-members
        prometheus.io/port: "4001"
        prometheus.io/scrape: "true"
    spec:
      serviceAccountName: bellwether
      # A node uses this time only while its stop would cost the quorum.
      terminationGracePeriodSeconds: 600
      # Otherwise Kubernetes sets variables such as BELLWETHER_PORT, which look like settings.
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: bellwether}
                  matchExpressions: [{key: statefulset.kubernetes.io/pod-name, operator: Exists}]
      containers:
        - name: bellwether
          image: bellwether:0.11.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 512Mi
          ports: [{name: client, containerPort: 4000}, {name: health, containerPort: 4001}]
          env:
            - name: MEMBERS_SERVICE
              valueFrom: {fieldRef: {fieldPath: "metadata.annotations['bellwether-members-service']"}}
            - name: BELLWETHER_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: BELLWETHER_FOLLOW_STATEFUL_SET, value: "true"}
            - {name: TERMINATION_GRACE_PERIOD_SECONDS, value: "600"}
            - {name: BELLWETHER_CLUSTER_SECRET_FILE, value: /secret/cluster}
            # Without the image's address, a node refuses other pods while authentication is off.
            - {name: BELLWETHER_DEFAULT_LISTEN, value: ""}
            # Probes and Prometheus have no certificate, so they need a port without TLS.
            - {name: BELLWETHER_LISTEN_METRICS_URLS, value: "http://[::]:4001"}
            - name: BELLWETHER_ADVERTISE_URL
              value: http://$(BELLWETHER_NODE_ID).$(MEMBERS_SERVICE):4000
            # For `kubectl exec POD -- bellwether get KEY`.
            - {name: BELLWETHER_ENDPOINT, value: "http://127.0.0.1:4000"}
            - {name: BELLWETHER_USER, value: root}
            - {name: BELLWETHER_PASSWORD_FILE, value: /login/password}
            - {name: TMPDIR, value: /data}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: login, mountPath: /login, readOnly: true}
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
          secret: {secretName: bellwether}
        - {name: login, secret: {secretName: "bellwether-root"}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
