{{- $config := printf "%s\n%s" (include "rivermark.config" .) (include "rivermark.bootstrap" .) -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" (dict "root" .) | nindent 2 }}
data:
  # Running nodes read this again whenever the kubelet updates it.
  goal.toml: |
    nodes = {{ int .Values.nodes }}
    shards = {{ int .Values.shards }}
    replication = {{ int .Values.replication }}
    force = {{ .Values.scaling.force | default false }}
  {{- with $zones := .Values.placement.nodeZones }}
  {{- /* All pods share one template and the image has no shell, so each selects its zone by the name of a file. */}}
  {{- range $index := until (int $.Values.nodes) }}
  node-{{ add1 $index }}.toml: |
    {{- $config | nindent 4 }}
    {{- if lt $index (len $zones) }}
    zone = {{ index $zones $index | toJson }}
    {{- end }}
  {{- end }}
  {{- else }}
  rivermark.toml: |
    {{- $config | nindent 4 }}
  {{- end }}
