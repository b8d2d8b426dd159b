{{- include "rivermark.prepareValues" . }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "rivermark.metadata" (dict "root" $ "component" "metrics" "labels" .labels) | nindent 2 }}
spec:
  # The headless Service, which also lists the nodes that are not ready.
  selector:
    matchLabels:
      {{- include "rivermark.releaseSelector" $ | nindent 6 }}
      app.kubernetes.io/component: discovery
  endpoints:
    - port: http
      path: /metrics
      interval: {{ quote .interval }}
      # The alerts and the dashboard expect these labels. A pod keeps its name, but not its address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: rivermark}
        - {action: replace, targetLabel: cluster, replacement: {{ include "rivermark.clusterLabel" $ | quote }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if and .enabled .shared }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "rivermark.metadata" (dict "root" $ "component" "metrics" "labels" .labels) | nindent 2 }}
spec: {{- $.Files.Get "files/rivermark.rules.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
{{- $metadata := dict "root" $ "suffix" "dashboard" "component" "metrics" "labels" .labels "annotations" .annotations }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" $metadata | nindent 2 }}
data:
  rivermark.json: {{ $.Files.Get "files/rivermark.json" | toJson }}
{{- end }}
{{- end }}
