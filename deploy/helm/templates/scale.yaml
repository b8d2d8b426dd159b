{{- $seconds := int .Values.scaling.waitSeconds }}
{{- $args := list "cluster" "scale" "--nodes" (int .Values.nodes | toString) "--shards" (int .Values.shards | toString) }}
{{- $args = concat $args (list "--wait-for" "removal" "--wait-seconds" (toString $seconds)) }}
{{- if .Values.scaling.force }}
{{- $args = append $args "--force" }}
{{- end }}
{{- /* The command follows the progress on one node, which has to stay. Node 1 always does, and is the last to be upgraded. */}}
{{- $address := printf "%s-1.%s:8379" (include "rivermark.fullname" .) (include "rivermark.nodesDomain" .) }}
{{- $pod := dict "root" . "component" "scale" "args" $args "address" $address }}

{{- if .Values.scaling.hook }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation" }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "scale" "component" "scale" "annotations" $hook) | nindent 2 }}
spec:
  # A retry would set the goal again after somebody has cancelled it.
  backoffLimit: 0
  # Helm does not delete hooks with the release. Until then, the log shows what has moved.
  ttlSecondsAfterFinished: 86400
  template: {{- include "rivermark.jobPod" (merge (dict "isHook" true "waitSeconds" 60) $pod) | nindent 4 }}
{{- end }}

{{- /*
Not a post-install hook: with --wait, that would run only once all pods are ready, and those beyond the initial nodes become
ready only after it has run.
*/}}
{{- if or (not .Values.scaling.hook) (and .Release.IsInstall (gt (int .Values.nodes) (int .Values.replication))) }}
---
{{ include "rivermark.job" (merge (dict "waitSeconds" $seconds "retries" 6) $pod) }}
{{- end }}
