{{- if .Values.auth.secretName }}
{{- $tls := include "quorate.tlsSecret" . }}
{{- $users := dict }}
{{- range $name, $user := merge (dict "root" (dict "roles" (list "root"))) .Values.auth.users }}
  {{- $account := pick $user "roles" }}
  {{- if not $user.certificateOnly }}
    {{- $_ := set $account "password-file" (print "/etc/quorate/passwords/" $name) }}
  {{- end }}
  {{- $_ := set $users $name $account }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (list . "-users") }}
data:
  users.yaml: | {{- dict "users" $users "roles" .Values.auth.roles | toYaml | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
{{ include "quorate.metadata" (list . "-users") }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 20
  template:
    metadata:
      labels: {{- merge (include "quorate.podLabels" (list . "users") | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: users
          {{- include "quorate.container" . | nindent 10 }}
          # The long time limit lets the command wait for the members.
          args: [auth, apply, /etc/quorate/users/users.yaml, --user=root, --command-timeout=2m]
          env:
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote .Values.auth.secretName }}, key: root}
            - {name: ETCDCTL_ENDPOINTS, value: {{ include "quorate.url" . | quote }}}
            {{- include "quorate.clientEnv" . | indent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 500m, memory: 128Mi}
          volumeMounts:
            - {name: users, mountPath: /etc/quorate/users, readOnly: true}
            - {name: passwords, mountPath: /etc/quorate/passwords, readOnly: true}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            {{- end }}
      volumes:
        - name: users
          configMap: {name: {{ include "quorate.name" . }}-users}
        - name: passwords
          secret: {secretName: {{ quote .Values.auth.secretName }}}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ quote $tls }}}
        {{- end }}
{{- end }}
