{{- include "rivermark.prepareValues" . }}
{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
{{- $args := concat (list "backup" "--into-directory" ($backup.location | default "/backups") "--keep-days" (int $backup.keepDays | toString)) $backup.extraArgs }}
{{- $pod := dict "root" . "component" "backup" "args" $args "address" (include "rivermark.httpAddress" .) "waitSeconds" 120 "backups" (not $backup.location) }}
{{- $pendingRestore := dict "name" (printf "%s-restore" (include "rivermark.fullname" .)) "optional" true }}
{{- $_ := set $pod "envFrom" (list (dict "configMapRef" $pendingRestore)) -}}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "backup" "component" "backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: {{ quote $backup.timeZone }}
  {{- /* A backup of the cluster before it is restored would count as a success, and delete older ones. */}}
  suspend: {{ or $backup.suspend (eq (include "rivermark.restoreMode" .) "job") }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template: {{- include "rivermark.jobPod" $pod | nindent 8 }}
{{- if not (or $backup.location $backup.persistence.existingClaim) }}
{{- $keep := dict "helm.sh/resource-policy" "keep" }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "backups" "component" "backup" "annotations" $keep) | nindent 2 }}
spec:
  accessModes: {{ toJson $backup.persistence.accessModes }}
  {{- with $backup.persistence.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ quote $backup.persistence.size }}
---
{{- /* Most storage classes bind a claim only when a pod uses it, and `helm --wait` would wait for the first backup. */}}
{{ include "rivermark.job" (dict "root" . "component" "bind" "args" (list "--version") "backups" true "retries" 2) }}
{{- end }}
{{- end }}
