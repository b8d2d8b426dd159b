{{- include "rivermark.prepareValues" . }}
{{- $archive := .Values.archive }}
{{- if $archive.location }}
{{- /* YAML reads `off` as false. */}}
{{- $days := $archive.keepDays | default "off" | toString }}
{{- $args := concat (list "backup" "--follow" $archive.location "--every" $archive.every "--keep-days" $days) $archive.extraArgs }}
{{- $pod := dict "root" . "component" "archive" "args" $args "address" (include "rivermark.httpAddress" .) "waitSeconds" 3600 "restartPolicy" "Always" -}}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "archive" "component" "archive") | nindent 2 }}
spec:
  replicas: 1
  # A cluster admits only one archiver.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "rivermark.releaseSelector" . | nindent 6 }}
      app.kubernetes.io/component: archive
  template: {{- include "rivermark.jobPod" $pod | nindent 4 }}
{{- end }}
