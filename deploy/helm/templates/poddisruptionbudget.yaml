{{- include "rivermark.prepareValues" . }}
{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "rivermark.metadata" (dict "root" .) | nindent 2 }}
spec:
  # Any two nodes may be the majority of a shard, however many there are.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "rivermark.nodeSelector" . | nindent 6 }}
{{- end }}
