{{- /* Kubernetes restarts the pod with the highest number first. */}}
{{- $args := list "member" "keep" "--command-timeout=20s" }}
{{- range reverse (until (int .Values.replicas)) }}
  {{- $args = append $args (printf "%s-%d" (include "quorate.name" $) .) }}
{{- end }}
{{- /* Tools that use `helm template` would run a hook pre-upgrade before the installation, too. */}}
{{- $hooks := .Release.IsUpgrade | ternary "pre-upgrade,pre-rollback" "pre-rollback" }}
{{ include "quorate.job" (dict "root" . "name" "-rollout" "hooks" $hooks "args" $args "retries" 0) }}
