# docs/operate/containers/kubernetes.md shows how to install and operate the chart.

# Lets empty volumes form a new cluster. It counts only in `helm install`, which withdraws the
# permission again when the cluster has formed. No upgrade or rollback brings it back.
bootstrap: false

# Restores a backup into the new cluster. It needs `bootstrap`, and counts only in `helm install`.
restore:
  # The PersistentVolumeClaim with the backups.
  claim: ""
  # The backup's file name. The default is the newest one.
  file: ""

# Change the members first, and then this number: see "Scale" in the manual.
replicas: 3

image:
  repository: localhost/paxos/etcd
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Starts only builds whose consensus code has passed the model checker.
requireChecked: true

# Further variables for the members, such as ETCD_AUTO_COMPACTION_RETENTION: 1h.
env: {}

# The memory quota follows the limit. docs/operate/sizing.md says how much data fits.
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}

# Kubernetes does not let these change after the installation. Network file systems do not work.
storage:
  size: 8Gi
  # The default is the cluster's default class.
  className: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It encrypts the connections of peers and clients.
  secretName: ""
  # Requires clients to present a certificate from that CA.
  clientCertificates: false
  # Whether members use TLS between them even without `secretName`. Their certificate is then in the
  # Secret NAME-peer-tls, which Helm generates if it is missing. By default, a new release follows
  # auth.enabled, and an upgrade keeps what the release has.
  peers: null

auth:
  # Clients must log in. With false, a new release has no password and no TLS between its members.
  enabled: true
  # A Secret with the password of `root`. The default is NAME-root, which `helm install` generates
  # if it is missing. Helm never changes or deletes a generated Secret.
  secretName: ""
  secretKey: password

backup:
  # A cron schedule, such as "0 3 * * *". Without one, no backups are taken.
  schedule: ""
  # The number of backups to keep.
  keep: 14
  # An existing PersistentVolumeClaim. By default, the chart creates one, and never deletes it.
  claim: ""
  size: 16Gi
  className: ""
  # The default is image.tag.
  imageTag: ""

# Both objects need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  # The rules cover all clusters that a Prometheus scrapes, so enable them in only one release.
  alerts: false
  # Labels by which your Prometheus selects the two objects.
  labels: {}

networkPolicy:
  enabled: true
  # Who may reach the client port, as in a NetworkPolicy's `from`. The default is every pod of the
  # release's namespace.
  clients: []
  # The same for the metrics port. With monitoring.serviceMonitor, the default also admits the
  # Prometheus pods of every namespace.
  metrics: []

# `required` keeps two members off one host, so it needs as many hosts as members.
antiAffinity: preferred
topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

# On OpenShift, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
