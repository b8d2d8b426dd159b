{{/* The configuration file. Nothing in it depends on `nodes`, so that scaling restarts no pod. */}}
{{- define "rivermark.config" -}}
{{- $domain := include "rivermark.nodesDomain" . }}
{{- $plain := include "rivermark.hasPlainPort" . }}
{{- $any := .Values.ipv6 | ternary "[::]" "0.0.0.0" -}}
bind = {{ trimAll "[]" $any | quote }}
port = {{ if $plain }}6379{{ else }}0{{ end }}
{{- if .Values.tls.enabled }}
tls-port = 6380
tls-auth-clients = {{ get (dict "required" "yes" "optional" "optional" "none" "no") .Values.tls.clientCertificates | quote }}
{{- end }}
rpc-address = "{{ $any }}:16379"
http-address = "{{ $any }}:8379"
protected-mode = {{ .Values.auth.enabled }}
shards = {{ int .Values.shards }}
replication = {{ int .Values.replication }}
discovery-name = "{{ $domain }}:16379"
initial-nodes = [
{{- range $id := untilStep 1 (add1 .Values.replication | int) 1 }}
{{- $host := printf "%s-%d.%s" (include "rivermark.fullname" $) $id $domain }}
  { id = {{ $id }}, rpc-address = "{{ $host }}:16379", http-address = "{{ $host }}:8379"
    {{- if $plain }}, resp-address = "{{ $host }}:6379"{{ end }}
    {{- if $.Values.tls.enabled }}, resp-tls-address = "{{ $host }}:6380"{{ end }} },
{{- end }}
]
{{- range $key, $value := .Values.config }}
{{- if not (kindIs "invalid" $value) }}
{{- /* Strings, numbers, booleans and lists of them are written alike in JSON and TOML. */}}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
