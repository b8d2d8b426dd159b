{{- include "rivermark.prepareValues" . }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
{{- $command := list "doctor" }}
{{- if and .Values.archive.location (not (include "rivermark.pinsImageWithoutChecks" .)) }}
{{- $command = append $command "--expect-archive" }}
{{- end }}
{{- $args := dict "root" . "component" "doctor" "args" $command "address" (include "rivermark.httpAddress" .) "waitSeconds" 60 }}
{{- $pod := include "rivermark.jobPod" $args | fromYaml }}
{{- $annotations := merge $hook .Values.jobs.podAnnotations }}
{{- $metadata := dict "root" . "suffix" "doctor" "component" "doctor" "labels" .Values.jobs.podLabels "annotations" $annotations -}}
apiVersion: v1
kind: Pod
metadata: {{- include "rivermark.metadata" $metadata | nindent 2 }}
spec: {{- toYaml $pod.spec | nindent 2 }}
