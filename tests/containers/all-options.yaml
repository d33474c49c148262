# Values that turn on every option of the chart.
bootstrap: true
restore: {claim: old-backups}
env: {ETCD_QUOTA_BACKEND_BYTES: 8589934592, ETCD_AUTO_COMPACTION_RETENTION: 1h}
image: {pullSecrets: [{name: registry}]}
storage: {className: fast}
tls: {secretName: paxos-tls, clientCertificates: true, peers: true}
auth: {enabled: true, secretName: paxos-root}
backup: {schedule: "0 3 * * *", className: slow}
monitoring: {serviceMonitor: true, alerts: true, labels: {release: prometheus}}
networkPolicy:
  clients: [{podSelector: {matchLabels: {app: shop}}}]
  metrics: [{namespaceSelector: {matchLabels: {team: monitoring}}}]
antiAffinity: required
nodeSelector: {disk: ssd}
tolerations: [{key: database, operator: Exists}]
priorityClassName: high
podAnnotations: {owner: shop}
