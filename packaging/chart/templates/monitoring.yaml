{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "quorate.metadata" (list . "") }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.monitoring.interval }}
      # A pod keeps its name, but not its address.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- if .Values.monitoring.alerts }}
{{- $own := printf `job="%s-%s", namespace="%s"` (include "quorate.name" .) .Values.membersServiceSuffix .Release.Namespace }}
{{- /* A pod without a node is no target of Prometheus, so these rules compare with `replicas`. */}}
{{- $up := printf "(sum by (job) (up{%s}) or max by (job) (absent(up{%s})) * 0)" $own $own }}
{{- $replaced := dict
  "etcdMembersDown" (printf "%v - %s > 0" .Values.replicas $up)
  "etcdInsufficientMembers" (printf "%s < %v / 2" $up .Values.replicas) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "quorate.metadata" (list . "") }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    {{- range required "alerts.yaml of the chart has no rules: copy the target of this link" (.Files.Get "alerts.yaml" | fromYaml).groups }}
    {{- if or $.Values.backup.to (ne .name "quorate-backup") }}
    {{- range .rules }}
      {{- $expr := replace `job=~".*(etcd|quorate).*"` $own .expr }}
      {{- $expr = regexReplaceAll `(quorate_backup_\w+)([^\w{]|$)` $expr (printf "${1}{%s}${2}" $own) }}
      {{- $_ := set . "expr" (get $replaced .alert | default $expr) }}
      {{- $_ := set .labels "namespace" $.Release.Namespace }}
      {{- $_ := set .annotations "runbook_url" (replace "DOCS" ($.Values.monitoring.docsUrl | default "docs") .annotations.runbook_url) }}
    {{- end }}
    {{- list . | toYaml | nindent 4 }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
