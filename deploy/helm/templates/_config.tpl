{{/* The settings whose change restarts the pods. */}}
{{- define "rivermark.config" -}}
{{- $any := .Values.ipv6 | ternary "[::]" "0.0.0.0" -}}
bind = {{ trimAll "[]" $any | quote }}
port = {{ if include "rivermark.hasPlainPort" . }}6379{{ else }}0{{ end }}
{{- if .Values.tls.enabled }}
tls-port = 6380
tls-auth-clients = {{ get (dict "required" "yes" "optional" "optional" "none" "no") .Values.tls.clientCertificates | quote }}
{{- end }}
rpc-address = "{{ $any }}:16379"
http-address = "{{ $any }}:8379"
protected-mode = {{ .Values.auth.enabled }}
discovery-name = "{{ include "rivermark.nodesDomain" . }}:16379"
{{- range $key, $value := .Values.config }}
{{- if not (kindIs "invalid" $value) }}
{{- /* Strings, numbers, booleans and lists of them are written alike in JSON and TOML. */}}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings that matter only until the cluster exists. They always state `shards`, whose default differs between images. */}}
{{- define "rivermark.bootstrap" -}}
{{- $domain := include "rivermark.nodesDomain" . }}
{{- $plain := include "rivermark.hasPlainPort" . -}}
shards = {{ .Values.shards | default 1 | int }}
replication = {{ int .Values.replication }}
initial-nodes = [
{{- range $id := untilStep 1 (add1 .Values.replication | int) 1 }}
{{- $host := printf "%s-%d.%s" (include "rivermark.fullname" $) $id $domain }}
  { id = {{ $id }}, rpc-address = "{{ $host }}:16379", http-address = "{{ $host }}:8379"
    {{- if $plain }}, resp-address = "{{ $host }}:6379"{{ end }}
    {{- if $.Values.tls.enabled }}, resp-tls-address = "{{ $host }}:6380"{{ end }} },
{{- end }}
]
{{- end }}

{{/* The configuration files, as the data of a ConfigMap. Routers read rivermark.toml even if each node has a file of its own. */}}
{{- define "rivermark.configFiles" -}}
{{- $config := printf "%s\n%s" (include "rivermark.config" .) (include "rivermark.bootstrap" .) }}
rivermark.toml: |
  {{- $config | nindent 2 }}
{{- with $zones := .Values.placement.nodeZones }}
{{- /* All pods share one template and the image has no shell, so each selects its zone by the name of a file. */}}
{{- range $index := until (int $.Values.nodes) }}
node-{{ add1 $index }}.toml: |
  {{- $config | nindent 2 }}
  {{- if lt $index (len $zones) }}
  zone = {{ index $zones $index | toJson }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
