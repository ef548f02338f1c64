# Three nodes in Kubernetes. Clients use http://bellwether:4000.
#
#   docker build -t bellwether:0.3.0 .    # and push the image to where the cluster finds it
#   kubectl create secret generic bellwether --from-literal=cluster="$(openssl rand -base64 32)"
#   kubectl apply -f packaging/kubernetes/bellwether.yaml
#
# kustomization.yaml makes the secret, too, and is a base for overlays.
# Members identify each other by the secret.
apiVersion: v1
kind: Service
metadata:
  name: bellwether
  labels: {app: bellwether}
spec:
  selector: {app: bellwether}
  ports: [{name: client, port: 4000}]
---
# The names by which members find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: bellwether-members
  labels: {app: bellwether}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: bellwether}
  ports: [{name: member, port: 4000}, {name: metrics, port: 4001}]
---
# Two of three nodes are a majority, so no more than one may be stopped on purpose.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bellwether
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: bellwether}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bellwether
spec:
  serviceName: bellwether-members
  replicas: 3
  # The nodes of a new cluster wait for each other.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: bellwether}}
  template:
    metadata:
      labels: {app: bellwether}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "4001"
        # The parts of the members' URLs. Kustomize renames them with their objects (names.yaml).
        bellwether-stateful-set: bellwether
        bellwether-members-service: bellwether-members
    spec:
      terminationGracePeriodSeconds: 15
      # Otherwise Kubernetes sets variables such as BELLWETHER_PORT, which look like settings.
      enableServiceLinks: false
      securityContext:
        runAsUser: 10001
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: bellwether}}
      containers:
        - name: bellwether
          image: bellwether:0.3.0
          ports: [{name: client, containerPort: 4000}, {name: health, containerPort: 4001}]
          # The node fits its caches to the limit. It needs at least 64Mi.
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}
          env:
            - name: STATEFUL_SET
              valueFrom: {fieldRef: {fieldPath: "metadata.annotations['bellwether-stateful-set']"}}
            - name: MEMBERS_SERVICE
              valueFrom: {fieldRef: {fieldPath: "metadata.annotations['bellwether-members-service']"}}
            - name: BELLWETHER_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: BELLWETHER_ADVERTISE_URL
              value: http://$(BELLWETHER_NODE_ID).$(MEMBERS_SERVICE):4000
            # All nodes, including this one. The list stays as it is: to add nodes later, start them with
            # JOIN (docs/guides/operations.md).
            - name: BELLWETHER_PEERS
              value: http://$(STATEFUL_SET)-0.$(MEMBERS_SERVICE):4000,http://$(STATEFUL_SET)-1.$(MEMBERS_SERVICE):4000,http://$(STATEFUL_SET)-2.$(MEMBERS_SERVICE):4000
            - name: BELLWETHER_CLUSTER_SECRET_FILE
              value: /secret/cluster
            # Probes and Prometheus have no certificate, so they need a port without TLS.
            - name: BELLWETHER_LISTEN_METRICS_URLS
              value: http://0.0.0.0:4001
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
          # A node answers /livez within a second of its start, also while it reads a large store.
          startupProbe:
            httpGet: {path: /livez, port: health}
            failureThreshold: 60
            periodSeconds: 1
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 2
            timeoutSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: secret
          secret: {secretName: bellwether}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
