{{- include "rivermark.prepareValues" . }}
{{- /* The alerts that need to know what this release should have. */}}
{{- if .Values.metrics.prometheusRule.enabled }}
{{- $name := include "rivermark.fullname" . }}
{{- $monitor := .Values.metrics.serviceMonitor }}
{{- $nodes := `job="rivermark"` }}
{{- if or $monitor.enabled $monitor.clusterLabel }}
{{- $nodes = printf "%s, cluster=%q" $nodes (include "rivermark.clusterLabel" .) }}
{{- end }}
{{- $release := printf "%s/%s" .Release.Namespace $name }}
{{- $metadata := dict "root" . "suffix" "alerts" "component" "alerts" "labels" .Values.metrics.prometheusRule.labels -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "rivermark.metadata" $metadata | nindent 2 }}
spec:
  groups:
    - name: rivermark-release
      rules:
        - alert: RivermarkPodsGone
          expr: {{ printf "absent(up{%s})" $nodes | quote }}
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: Prometheus finds no pod of {{ $release }}
            description: Describe the pods of its StatefulSet. If they run, check that Prometheus selects the ServiceMonitor.
        {{- if and .Values.backup.enabled (not .Values.backup.suspend) }}
        {{- $cronJob := printf "namespace=%q, cronjob=\"%s-backup\"" .Release.Namespace $name }}
        {{- $jobs := printf "namespace=%q, job_name=~\"%s-backup-[0-9]+\"" .Release.Namespace $name }}
        - alert: RivermarkBackupNeverSucceeded
          # These series are those of kube-state-metrics.
          expr: >-
            (max(kube_job_failed{ {{- $jobs }}, condition="true"}) > 0
            or time() - max(kube_cronjob_next_schedule_time{ {{- $cronJob -}} }) > 3600)
            unless on () kube_cronjob_status_last_successful_time{ {{- $cronJob -}} }
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: The backups of {{ $release }} have never succeeded
            description: The first run of the CronJob {{ $name }}-backup has failed or is overdue. Read the log of its Job.
        - alert: RivermarkBackupMissing
          # For a Prometheus without kube-state-metrics.
          expr: {{ printf "max(rivermark_backup_last_success_timestamp_seconds{%s}) == 0 unless on () kube_cronjob_info{%s}" $nodes $cronJob | quote }}
          for: 25h
          labels: {severity: warning}
          annotations:
            summary: The backups of {{ $release }} have not succeeded within a day
            description: Read the log of the latest Job of the CronJob {{ $name }}-backup.
        {{- end }}
{{- end }}
