{{- /* Rejects the mistakes that the schema cannot explain. */ -}}
{{- with .Values.tls }}
  {{- if and .secretName .certManager.enabled }}
    {{- fail "set either tls.secretName or tls.certManager.enabled, not both" }}
  {{- end }}
  {{- if and (or .peerSecretName .certManager.issuerRef) (not (include "quorate.tlsSecret" $)) }}
    {{- fail "TLS is configured, but off: set tls.secretName or tls.certManager.enabled" }}
  {{- end }}
  {{- if or (has "member" .certManager.clients) (has "authority" .certManager.clients) (has "console" .certManager.clients) }}
    {{- fail "the names member, authority and console are reserved: rename the client in tls.certManager.clients" }}
  {{- end }}
{{- end }}

{{- with .Values.auth }}
  {{- if and (or .users .roles .quotas) (not .secretName) }}
    {{- fail "auth.users, auth.roles and auth.quotas need auth.secretName, a secret with the password of root" }}
  {{- end }}
  {{- range $name, $user := .users }}
    {{- if eq $name "root" }}
      {{- fail "remove auth.users.root: the chart creates this user" }}
    {{- end }}
    {{- if and $user.certificateOnly (not (and (include "quorate.tlsSecret" $) $.Values.tls.requireClientCertificates)) }}
      {{- fail (printf "auth.users.%s.certificateOnly needs TLS and tls.requireClientCertificates" $name) }}
    {{- end }}
    {{- range $user.roles }}
      {{- if not (or (eq . "root") (hasKey $.Values.auth.roles .)) }}
        {{- fail (printf "auth.users.%s has the unknown role %s: add it to auth.roles" $name .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and (or (hasPrefix "/" .Values.backup.to) (hasPrefix "/" .Values.restore.from)) (not .Values.extraVolumeMounts) }}
  {{- fail "a directory in backup.to or restore.from needs a shared volume in extraVolumes and extraVolumeMounts" }}
{{- end }}

{{- if and (eq .Values.autoCompaction.mode "revision") (regexMatch "[hms]" (toString .Values.autoCompaction.retention)) }}
  {{- fail "autoCompaction.mode=revision needs a number of revisions in autoCompaction.retention" }}
{{- end }}

{{- /* Only `helm upgrade` sees the running objects; `helm template` does not. */ -}}
{{- $name := include "quorate.name" . }}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 | int }}
{{- $members := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-members") | dig "data" "members" "" }}
{{- $first := printf "=%s://%s-0.%s:" (include "quorate.scheme" .) $name (include "quorate.domain" .) }}
{{- if and $ready $members (not (contains $first $members)) }}
  {{- fail "a running cluster cannot turn TLS on or off, or change clusterDomain: restore its backup into a new release" }}
{{- end }}
