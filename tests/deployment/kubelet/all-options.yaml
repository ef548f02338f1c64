# Every option that works without the Prometheus Operator and without a storage class.
etcdPort: true
tlsSecret: tls
rootPasswordSecret: root
backup: {claim: backups, every: 2s, keep: 3}
settings: {HISTORY_REVISIONS: 5000000, BELLWETHER_LOG_FORMAT: json}
spreadOverZones: true
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: dedicated, operator: Exists}]
