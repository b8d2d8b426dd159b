{{- include "rivermark.prepareValues" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" (dict "root" .) | nindent 2 }}
data:
  # Running nodes read this again whenever the kubelet updates it.
  goal.toml: |
    nodes = {{ int .Values.nodes }}
    {{- with .Values.shards }}
    shards = {{ int . }}
    {{- end }}
    replication = {{ int .Values.replication }}
    force = {{ .Values.scaling.force }}
  {{- include "rivermark.configFiles" . | trim | nindent 2 }}
