{{/* Kubernetes cannot create the pods of a stateful set with a name of more than 52 characters. */}}
{{- define "quorate.name" -}}
{{- $name := contains "quorate" .Release.Name | ternary .Release.Name (print .Release.Name "-quorate") -}}
{{- .Values.fullnameOverride | default $name | replace "." "-" | trunc 52 | trimAll "-" -}}
{{- end -}}

{{/* Each member has the host name POD.DOMAIN. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-{{ .Values.membersServiceSuffix }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Empty without TLS. */}}
{{- define "quorate.tlsSecret" -}}
{{ .Values.tls.certManager.enabled | ternary (print (include "quorate.name" .) "-member") .Values.tls.secretName }}
{{- end -}}

{{- define "quorate.scheme" -}}
http{{ if include "quorate.tlsSecret" . }}s{{ end }}
{{- end -}}

{{- define "quorate.url" -}}
{{ include "quorate.scheme" . }}://{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:2379
{{- end -}}

{{/* Takes the context and a component. */}}
{{- define "quorate.podLabels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ include "quorate.name" (first .) | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "quorate.selector" -}}
{{ include "quorate.podLabels" (list . "member") }}
{{- end -}}

{{/* Takes the context and the end of the name. More labels may follow. */}}
{{- define "quorate.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ print (include "quorate.name" $root) (last .) | quote }}
  namespace: {{ quote $root.Release.Namespace }}
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: {{ include "quorate.name" $root | quote }}
    app.kubernetes.io/version: {{ quote $root.Chart.AppVersion }}
    app.kubernetes.io/managed-by: {{ $root.Release.Service }}
    {{- range $label, $value := $root.Values.commonLabels }}
    {{- if not (has (trimPrefix "app.kubernetes.io/" $label) (list "name" "instance" "version" "managed-by" "component") | and (contains "/" $label)) }}
    {{ quote $label }}: {{ quote $value }}
    {{- end }}
    {{- end }}
{{- end -}}

{{/* A service named etcd would add variables ETCD_*, so service links are off. */}}
{{- define "quorate.pod" -}}
serviceAccountName: {{ .Values.serviceAccount.name | default (include "quorate.name" .) | quote }}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quorate.container" -}}
{{- with .Values.image -}}
{{- $repository := .repository -}}
{{- with $.Values.global.imageRegistry -}}
{{- /* The first part of a name is a registry only if it has a dot or a port, or is localhost. */ -}}
{{- $repository = print (trimSuffix "/" .) "/" (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "") -}}
{{- end -}}
image: "{{ $repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}"
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
securityContext: {{ toJson .Values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
command: [quorate]
{{- end -}}

{{/* A job that runs one command. Takes the context, the end of the name, the hooks, the arguments and the retries. */}}
{{- define "quorate.job" -}}
{{- $root := .root -}}
apiVersion: batch/v1
kind: Job
{{ include "quorate.metadata" (list $root .name) }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ .retries }}
  {{- $job := . }}
  {{- with $root }}
  {{- $tls := include "quorate.tlsSecret" . }}
  template:
    metadata:
      labels: {{- merge (include "quorate.podLabels" (list . "job") | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: job
          {{- include "quorate.container" . | nindent 10 }}
          args: {{ toJson $job.args }}
          env:
            {{- with .Values.auth.secretName }}
            - {name: ETCDCTL_USER, value: root}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: root}
            {{- end }}
            - {name: ETCDCTL_ENDPOINTS, value: {{ include "quorate.url" . | quote }}}
            {{- include "quorate.clientEnv" . | indent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 500m, memory: 128Mi}
          volumeMounts:
            {{- if $job.readsUsers }}{{ include "quorate.userMounts" . | nindent 12 }}{{ end }}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            {{- else if not $job.readsUsers }} []
            {{- end }}
      volumes:
        {{- if $job.readsUsers }}{{ include "quorate.userVolumes" . | nindent 8 }}{{ end }}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ quote $tls }}}
        {{- else if not $job.readsUsers }} []
        {{- end }}
  {{- end }}
{{- end -}}

{{- define "quorate.userMounts" -}}
- {name: users, mountPath: /etc/quorate/users, readOnly: true}
- {name: passwords, mountPath: /etc/quorate/passwords, readOnly: true}
{{- end -}}

{{- define "quorate.userVolumes" -}}
- name: users
  configMap: {name: {{ include "quorate.name" . }}-users}
- name: passwords
  secret: {secretName: {{ quote .Values.auth.secretName }}}
{{- end -}}

{{/* The variables for client commands in a pod. */}}
{{- define "quorate.clientEnv" -}}
{{- if include "quorate.tlsSecret" . }}
- {name: ETCDCTL_CACERT, value: /etc/quorate/tls/ca.crt}
{{- if .Values.tls.requireClientCertificates }}
- {name: ETCDCTL_CERT, value: /etc/quorate/tls/tls.crt}
- {name: ETCDCTL_KEY, value: /etc/quorate/tls/tls.key}
{{- end }}
{{- end }}
{{- end -}}
