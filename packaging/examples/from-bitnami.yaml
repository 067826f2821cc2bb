# Values for the volumes of a release `app` of Bitnami's chart of etcd: see docs/guides/helm.md.
fullnameOverride: app-etcd # the name of its stateful set
membersServiceSuffix: headless
replicas: 3 # its replicaCount
podSecurityContext: {runAsUser: 1001, runAsGroup: 1001, fsGroup: 1001}
autoCompaction: {retention: 0} # its autoCompactionRetention; 0 keeps the whole history
