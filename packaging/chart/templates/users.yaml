{{- if .Values.auth.secretName }}
{{- $users := dict }}
{{- range $name, $user := merge (dict "root" (dict "roles" (list "root"))) .Values.auth.users }}
  {{- $account := pick $user "roles" }}
  {{- if not $user.certificateOnly }}
    {{- $_ := set $account "password-file" (print "/etc/quorate/passwords/" $name) }}
  {{- end }}
  {{- $_ := set $users $name $account }}
{{- end }}
{{- $file := dict "users" $users "roles" .Values.auth.roles }}
{{- /* An earlier release rejects this key. */}}
{{- with .Values.auth.quotas }}
  {{- $_ := set $file "quotas" . }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "quorate.metadata" (list . "-users") }}
data:
  users.yaml: | {{- $file | toYaml | nindent 4 }}
---
{{- /* The members create the first users. The long time limit lets this job for later changes wait for them. */}}
{{- $args := list "auth" "apply" "/etc/quorate/users/users.yaml" "--command-timeout=2m" }}
{{ include "quorate.job" (dict "root" . "name" "-users" "hooks" "post-install,post-upgrade,post-rollback" "args" $args "retries" 20 "readsUsers" true) }}
{{- end }}
