{{- $name := include "quorate.name" . }}
{{- $scheme := include "quorate.scheme" . }}
{{- $domain := include "quorate.domain" . }}
{{- $secrets := dict "tls" (include "quorate.tlsSecret" .) "peer-tls" .Values.tls.peerSecretName "encryption" .Values.encryption.secretName }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
  {{- $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name . $scheme $name . $domain) }}
{{- end }}
# The list is no part of the pods, so that a new number of members restarts none of them.
apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (list . "-members") }}
data:
  members: {{ join "," $members | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "quorate.metadata" (list . "") }}
  annotations: {{ toJson .Values.annotations }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-{{ .Values.membersServiceSuffix }}
  # A new cluster needs all members before one of them is ready.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: {{ toJson .Values.persistentVolumeClaimRetentionPolicy }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "quorate.selector" . | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- include "quorate.selector" $ | nindent 20 }}
            {{- end }}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          args:
            - --name=$(POD)
            - --data-dir=/var/lib/quorate/data
            - --auto-join
            - --initial-cluster-token={{ $domain }}
            - --initial-cluster=$(MEMBERS)
            - --initial-advertise-peer-urls={{ $scheme }}://$(POD).{{ $domain }}:2380
            - --advertise-client-urls={{ $scheme }}://$(POD).{{ $domain }}:2379
            - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
            - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            {{- if $secrets.tls }}
            - --cert-file=/etc/quorate/tls/tls.crt
            - --key-file=/etc/quorate/tls/tls.key
            {{- if .Values.tls.requireClientCertificates }}
            - --client-cert-auth
            - --trusted-ca-file=/etc/quorate/tls/ca.crt
            {{- end }}
            {{- $peer := empty .Values.tls.peerSecretName | ternary "tls" "peer-tls" }}
            - --peer-client-cert-auth
            - --peer-cert-file=/etc/quorate/{{ $peer }}/tls.crt
            - --peer-key-file=/etc/quorate/{{ $peer }}/tls.key
            - --peer-trusted-ca-file=/etc/quorate/{{ $peer }}/ca.crt
            # Clients may share the authority, but only the certificate of the members has this name.
            - --peer-cert-allowed-hostname={{ $name }}-0.{{ $domain }}
            # DNS learns the address of a new pod late.
            - --peer-skip-client-san-verification
            {{- end }}
            {{- if $secrets.encryption }}
            - --encryption-key-file=/etc/quorate/encryption/keys
            {{- end }}
            {{- if .Values.auth.secretName }}
            - --users-file=/etc/quorate/users/users.yaml
            {{- end }}
            {{- with .Values.backup.to }}
            - {{ print "--backup-to=" . | quote }}
            - --backup-retention={{ $.Values.backup.retention }}
            - --backup-base-interval={{ $.Values.backup.baseInterval }}
            - --backup-verify-interval={{ $.Values.backup.verifyInterval }}
            {{- end }}
            {{- with .Values.restore.from }}
            - {{ print "--restore-from=" . | quote }}
            {{- with $.Values.restore.at }}
            - {{ print "--restore-at=" . | quote }}
            {{- end }}
            - --restore-bump-revision={{ int64 $.Values.restore.bumpRevision }}
            {{- else }}
            - --initial-cluster-state={{ .Values.initialClusterState }}
            {{- end }}
            {{- with .Values.autoCompaction.retention }}
            - --auto-compaction-mode={{ $.Values.autoCompaction.mode }}
            - --auto-compaction-retention={{ kindIs "string" . | ternary . (int64 .) }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: MEMBERS
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-members, key: members}
            {{- with .Values.s3.endpoint }}
            - {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.s3.region }}
            - {name: AWS_REGION, value: {{ quote . }}}
            {{- end }}
            # For commands in `kubectl exec`.
            - {name: ETCDCTL_ENDPOINTS, value: "{{ $scheme }}://$(POD).{{ $domain }}:2379"}
            {{- include "quorate.clientEnv" . | indent 12 }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.s3.secretName }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: metrics}
            {{- with get $.Values $probe }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- end }}
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          # The service sends new connections to a pod for a moment after its deletion.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: tmp, mountPath: /tmp}
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $volume }}, mountPath: /etc/quorate/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- if .Values.auth.secretName }}{{ include "quorate.userMounts" . | nindent 12 }}{{ end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range .Values.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 288} # 0440
        {{- end }}
        {{- end }}
        {{- if .Values.auth.secretName }}{{ include "quorate.userVolumes" . | nindent 8 }}{{ end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.global.storageClass | default .Values.persistence.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) }}
---
# Maintenance of nodes stops one member at a time, so that a majority always runs.
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "quorate.metadata" (list . "") }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- end }}
{{- if not .Values.serviceAccount.name }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "quorate.metadata" (list . "") }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- end }}
