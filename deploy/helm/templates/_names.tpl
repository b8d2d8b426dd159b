{{- define "rivermark.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* At most 40 characters, so that every suffix fits. The hash keeps long names apart. */}}
{{- define "rivermark.fullname" -}}
{{- $name := include "rivermark.name" . }}
{{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- $full := .Values.fullnameOverride | default $joined }}
{{- if gt (len $full) 40 }}
{{- printf "%s-%s" (trunc 31 $full | trimSuffix "-") (sha256sum $full | trunc 8) }}
{{- else }}
{{- $full }}
{{- end }}
{{- end }}

{{/* The DNS suffix of the release's Services. */}}
{{- define "rivermark.serviceDomain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS name of the headless Service. Each pod has a name below it. */}}
{{- define "rivermark.nodesDomain" -}}
{{ include "rivermark.fullname" . }}-nodes.{{ include "rivermark.serviceDomain" . }}
{{- end }}

{{/* The HTTP port of any node that serves. */}}
{{- define "rivermark.httpAddress" -}}
{{ include "rivermark.fullname" . }}-http.{{ include "rivermark.serviceDomain" . }}:8379
{{- end }}

{{- define "rivermark.secretName" -}}
{{ .Values.auth.existingSecret | default (include "rivermark.fullname" .) }}
{{- end }}

{{- define "rivermark.tlsSecretName" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "rivermark.fullname" .)) }}
{{- end }}

{{- define "rivermark.backupClaimName" -}}
{{ .Values.backup.persistence.existingClaim | default (printf "%s-backups" (include "rivermark.fullname" .)) }}
{{- end }}

{{- define "rivermark.serviceAccountName" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "rivermark.fullname" .) "default") }}
{{- end }}

{{- define "rivermark.image" -}}
{{- with .Values.image }}
{{- if .digest }}{{ .repository }}@{{ .digest }}{{ else }}{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}
{{- end }}

{{/* The label `cluster` that the ServiceMonitor gives all metrics. */}}
{{- define "rivermark.clusterLabel" -}}
{{ .Values.metrics.serviceMonitor.clusterLabel | default (printf "%s/%s" .Release.Namespace (include "rivermark.fullname" .)) }}
{{- end }}

{{/* Selects the pods of the nodes and of the Jobs. */}}
{{- define "rivermark.releaseSelector" -}}
app.kubernetes.io/name: {{ include "rivermark.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rivermark.nodeSelector" -}}
{{ include "rivermark.releaseSelector" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Takes root, component and extra. It has no version, so that a new chart alone restarts no pod. */}}
{{- define "rivermark.podLabels" -}}
{{- $own := include "rivermark.releaseSelector" .root | fromYaml }}
{{- $_ := set $own "app.kubernetes.io/component" .component }}
{{- merge $own (.extra | default dict) .root.Values.commonLabels | toYaml }}
{{- end }}

{{/* Takes root, and optionally suffix, component, labels and annotations. */}}
{{- define "rivermark.metadata" -}}
{{- $root := .root }}
{{- $labels := dict "root" $root "component" (.component | default "node") "extra" .labels | include "rivermark.podLabels" | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/version" $root.Chart.AppVersion }}
{{- $_ := set $labels "app.kubernetes.io/managed-by" $root.Release.Service }}
{{- $_ := set $labels "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" | trunc 63) -}}
name: {{ .name | default (list (include "rivermark.fullname" $root) .suffix | compact | join "-") | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- toYaml $labels | nindent 2 }}
{{- with .annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
