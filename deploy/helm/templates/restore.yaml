{{- include "rivermark.prepareValues" . }}
{{- /* Hooks, because a rollback applies everything else that its target had once more. */}}
{{- $mode := include "rivermark.restoreMode" . }}
{{- $after := .Release.IsInstall | ternary "post-install" "post-upgrade" }}
{{- $metadata := dict "root" . "suffix" "restore" "component" "restore" }}
{{- $args := concat (list "restore") .Values.restore.extraArgs }}
{{- range .Values.restore.files }}
{{- $args = append $args (hasPrefix "s3://" . | ternary . (printf "/backups/%s" (trimPrefix "/backups/" .))) }}
{{- end }}
{{- $job := dict "root" . "component" "restore" "args" $args "address" (include "rivermark.httpAddress" .) "waitSeconds" 3600 }}
{{- /* A second attempt resumes an interrupted restore. */}}
{{- $job = merge (dict "backups" (include "rivermark.restoresFromVolume" .) "retries" 2) $job }}

{{- if eq $mode "job" }}
---
{{ include "rivermark.job" $job }}
{{- else if eq $mode "hook" }}
{{- if .Release.IsInstall }}
{{- $hook := dict "helm.sh/hook" "pre-install" "helm.sh/hook-delete-policy" "before-hook-creation" }}
---
# While this exists, the restore is pending, and backups fail: one of the empty cluster would delete older ones.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" (merge (dict "annotations" $hook) $metadata) | nindent 2 }}
data:
  RIVERMARK_CONFIG: /no-backups-until-a-helm-upgrade-finishes-the-restore
{{- end }}
{{- $hook := dict "helm.sh/hook" $after "helm.sh/hook-delete-policy" "before-hook-creation" }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "rivermark.metadata" (merge (dict "annotations" $hook) $metadata) | nindent 2 }}
spec:
  backoffLimit: {{ $job.retries }}
  # Helm does not delete hooks with the release. Until then, the log shows what was restored.
  ttlSecondsAfterFinished: 604800
  template: {{- include "rivermark.jobPod" $job | nindent 4 }}
{{- end }}

{{- if or (eq $mode "hook") (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-restore" (include "rivermark.fullname" .))) }}
{{- $hook := dict "helm.sh/hook" $after "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
# Replaces the ConfigMap of a pending restore once that is done or given up, and is deleted in turn.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" (merge (dict "annotations" $hook) $metadata) | nindent 2 }}
{{- end }}
