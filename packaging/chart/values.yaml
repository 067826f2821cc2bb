# The guide is docs/guides/helm.md in the repository of Quorate.

# 1, 3, 5 or 7 members. Helm removes members before it lowers the number; for other tools, see the guide.
replicas: 3
# With "existing", members that have all lost their data never start an empty cluster. `restore.from` overrides this.
initialClusterState: new

# A parent chart shares these values with all its charts.
global:
  imageRegistry: "" # replaces the registry of `image.repository`
  storageClass: "" # replaces `persistence.storageClass`

image:
  repository: quorate
  tag: "" # default: the version of the chart
  digest: "" # sha256:..., instead of the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []

# These three values are a part of the members' addresses: never change them after the installation.
fullnameOverride: "" # default: RELEASE-quorate, or RELEASE if it contains "quorate"
membersServiceSuffix: members # "headless" keeps the addresses of a release of Bitnami's chart
clusterDomain: cluster.local

# Kubernetes rejects later changes of these values. To grow a volume, edit its claim.
persistence:
  size: 10Gi
  storageClass: "" # default: that of the cluster; "-" is no class
# Whether the claims stay. With Delete, the data is lost together with the release or the member.
persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}

# The history that is kept. With the retention 0, it grows until a client compacts it or the disk is full.
autoCompaction:
  mode: periodic # or revision
  retention: 1h # a duration such as 1h, or a number of revisions

# `secretName` or `certManager.enabled` turns TLS on. Decide this before the installation.
tls:
  secretName: "" # a secret with ca.crt, tls.crt and tls.key
  peerSecretName: "" # another such secret for the connections between members
  requireClientCertificates: true
  certManager:
    enabled: false
    issuerRef: {} # default: an authority for this release alone
    extraDnsNames: []
    clients: [client] # common names; each gets a certificate in the secret NAME-COMMON_NAME

# `secretName` turns authentication on.
auth:
  secretName: "" # a secret with one password for each user, under its name. It must have the key `root`
  users: {} # such as {ann: {roles: [web]}, robot: {roles: [web], certificateOnly: true}}
  roles: {} # access by prefix, such as {web: {web/: readwrite, shared/: read}}
  quotas: {} # limits by prefix, such as {web/: {bytes: 100MiB, keys: 10000, written: 10MiB/1m}}

# Encrypts the data and the backup.
encryption:
  secretName: "" # a secret with the file of master keys under the key `keys`

backup:
  to: "" # s3://BUCKET/PREFIX, or a directory of `extraVolumeMounts` that all members share
  retention: 168h
  baseInterval: 24h
  verifyInterval: 24h

restore:
  from: "" # a new cluster starts with the newest data of this backup
  at: "" # an earlier revision, time or restore point, as a string
  bumpRevision: 1000000000 # skips the revisions that clients may have seen; 0 keeps the history

# The object storage for `backup` and `restore`.
s3:
  secretName: "" # a secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  endpoint: "" # default: Amazon S3
  region: ""

# A ServiceMonitor and a PrometheusRule, which need the Prometheus Operator.
monitoring:
  enabled: false
  labels: {} # those by which your Prometheus selects both objects
  interval: 30s
  alerts: true
  docsUrl: "" # the address of the folder `docs`, for the links of alerts

service:
  type: ClusterIP
  annotations: {}

serviceAccount:
  name: "" # an existing account; default: the chart creates one
  annotations: {}

# Only members can connect to the peer port.
networkPolicy:
  enabled: true
  clients: [] # the `from` of a NetworkPolicy for the client port; default: all

podDisruptionBudget:
  enabled: true # a single member never gets one, because it would block the maintenance of its node

resources:
  requests: {cpu: 200m, memory: 512Mi}
  limits: {memory: 2Gi}

# A member is alive while it restores a backup or waits for the others. An import of data of etcd may take long.
startupProbe: {periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 720}
livenessProbe: {periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
readinessProbe: {periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 2379
  runAsGroup: 2379
  fsGroup: 2379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

affinity: {} # default: members prefer different nodes and zones
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
commonLabels: {} # for all objects and pods
annotations: {} # of the stateful set
sidecars: [] # more containers in the pod of each member

extraArgs: [] # such as [--log-level=debug]
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
