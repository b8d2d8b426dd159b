{{- with .Values.restore.files }}
{{- $args := concat (list "restore") $.Values.restore.extraArgs }}
{{- range . }}
{{- $args = append $args (hasPrefix "s3://" . | ternary . (printf "/backups/%s" (trimPrefix "/backups/" .))) }}
{{- end }}
{{- $job := dict "root" $ "component" "restore" "args" $args "address" (include "rivermark.httpAddress" $) "waitSeconds" 3600 }}
{{- /* A second attempt resumes an interrupted restore. */}}
{{- include "rivermark.job" (merge (dict "backups" (include "rivermark.restoresFromVolume" $) "retries" 2) $job) }}
{{- end }}
