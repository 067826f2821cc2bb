# Three members in Kubernetes, with TLS:
#
#   ./certificates FOLDER | kubectl apply -f -
#   kubectl apply -f stateful-set.yaml
#
# Clients in the same namespace use https://quorate:2379 with a certificate from the secret `quorate-client`.

# The members find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-members
  labels: {app: quorate}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: quorate}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  selector: {app: quorate}
  ports:
    - {name: client, port: 2379}
---
# Maintenance of nodes stops one member at a time, so that a majority always runs.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app: quorate}
spec:
  # To add or remove members later, use `quorate member` as well: replicas alone do not change the cluster.
  replicas: 3
  serviceName: quorate-members
  # A member becomes ready only with a majority, so all must start at the same time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: quorate}
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 2379
        runAsGroup: 2379
        fsGroup: 2379
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: quorate
          image: quorate:0.1.0
          command: [quorate]
          args:
            - --name=$(POD)
            - --data-dir=/var/lib/quorate/data
            - --initial-cluster=quorate-0=https://quorate-0.quorate-members:2380,quorate-1=https://quorate-1.quorate-members:2380,quorate-2=https://quorate-2.quorate-members:2380
            - --initial-advertise-peer-urls=https://$(POD).quorate-members:2380
            - --listen-peer-urls=https://0.0.0.0:2380
            - --advertise-client-urls=https://$(POD).quorate-members:2379
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --client-cert-auth
            - --cert-file=/etc/quorate/tls.crt
            - --key-file=/etc/quorate/tls.key
            - --trusted-ca-file=/etc/quorate/ca.crt
            - --peer-client-cert-auth
            - --peer-cert-file=/etc/quorate/tls.crt
            - --peer-key-file=/etc/quorate/tls.key
            - --peer-trusted-ca-file=/etc/quorate/ca.crt
            # Clients have certificates of the same authority, but must not connect as members.
            - --peer-cert-allowed-cn=member
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # An import or the transfer of a large state may take long.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 200m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: certificates, mountPath: /etc/quorate}
      volumes:
        - name: certificates
          secret: {secretName: quorate-member}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
