{{- $config := include "rivermark.config" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" (dict "root" .) | nindent 2 }}
data:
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
