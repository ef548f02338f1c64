# docs/guides/kubernetes.md explains these values. Every Secret and claim must be in the release's namespace.

# The name of the Service and the StatefulSet. The default is the release's name.
name: ""

# The number of members. Three tolerate one failure, and five tolerate two. 0 stops the cluster and keeps its data.
replicas: 3

image:
  # No registry has the image: load the file of a release, or build the Dockerfile.
  repository: bellwether
  # The default is the chart's appVersion.
  tag: ""
  # The default is that of Kubernetes.
  pullPolicy: ""
  pullSecrets: []

# The volume of each member. Kubernetes does not let an upgrade change these.
storage:
  size: 10Gi
  className: ""

# A node fits its caches to the memory limit. It needs at least 64Mi. The limit includes the page cache, so 1Gi keeps
# about 200 MB of data cached. With more data, backups, large lists and new members are limited by the volume's IOPS.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 1Gi}

# Further settings from docs/reference/configuration.md, such as {BELLWETHER_LOG_FORMAT: json}.
settings: {}

# Serve clients on etcd's port 2379, in addition to 4000.
etcdPort: false

# A Secret whose key `cluster` authenticates members to each other. The default is one that the chart generates.
# Set this if `helm template` renders the chart, as in Argo CD.
clusterSecret: ""
# A Secret with tls.crt, tls.key and optionally ca.crt. It turns on TLS.
tlsSecret: ""
# A Secret whose key `password` is the password of the user root. It turns on authentication.
rootPasswordSecret: ""
# Run without rootPasswordSecret, so that any pod can read and write every key. The chart needs one of the two.
allowAnonymous: false

backup:
  # A PersistentVolumeClaim for backups. It turns on the schedule.
  claim: ""
  every: 1h
  keep: 24
  # Also save every change, so that any moment can be restored.
  follow: false

# A file in backup.claim, from which a new release creates its cluster, once. It needs replicas=1.
# After backup.follow, write "." for the whole claim.
restore: ""
# The time or the revision to restore, such as 2026-01-31T14:30:00Z. By default, the newest state.
restoreAt: ""
# Add exactly this number to the restored revision, instead of a jump that follows the clock.
restoreBumpRevision: 0
# Number the restored keys anew, for clients in Lua. Fencing tokens then go down.
restoreLowerRevisions: false

# Spread the members evenly over zones. Nodes without the label topology.kubernetes.io/zone then get none.
spreadOverZones: false
nodeSelector: {}
tolerations: []
# The members' affinity. By default, they prefer different machines.
affinity: {}
priorityClassName: ""

# The longest time for which a member delays its stop because the quorum needs it.
terminationGracePeriodSeconds: 600

# For all objects, for all pods, and for the clients' Service.
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}
service:
  annotations: {}

# For the members, such as a volume with a key for BELLWETHER_AUTH_TOKEN.
extraVolumes: []
extraVolumeMounts: []

# OpenShift chooses the ids itself, so set runAsUser and fsGroup to null there.
podSecurityContext:
  runAsUser: 10001
  runAsNonRoot: true
  fsGroup: 10001
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  # The text of a rule file: --set-file monitoring.rules=packaging/monitoring/alerts.yml
  rules: ""
  # The labels by which your Prometheus selects both.
  labels: {}

# Do not set this. It is missing if `helm upgrade --reuse-values` hides this file behind that of an earlier chart.
chartDefaults: true
