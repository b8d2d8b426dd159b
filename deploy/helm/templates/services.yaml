{{- include "rivermark.prepareValues" . }}
{{- $service := .Values.service -}}
apiVersion: v1
kind: Service
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "nodes" "component" "discovery") | nindent 2 }}
spec:
  clusterIP: None
  # A node becomes ready only after the others have reached it by its name.
  publishNotReadyAddresses: true
  selector: {{- include "rivermark.nodeSelector" . | nindent 4 }}
  ports:
    - {name: rpc, port: 16379, targetPort: rpc}
    - {name: http, port: 8379, targetPort: http}
---
apiVersion: v1
kind: Service
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "http" "component" "http") | nindent 2 }}
spec:
  selector: {{- include "rivermark.nodeSelector" . | nindent 4 }}
  ports:
    - {name: http, port: 8379, targetPort: http}
---
apiVersion: v1
kind: Service
metadata: {{- include "rivermark.metadata" (dict "root" . "component" "clients" "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- if ne $service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  selector: {{- include "rivermark.nodeSelector" . | nindent 4 }}
  ports:
    {{- if include "rivermark.hasPlainPort" . }}
    - {name: redis, port: {{ int $service.port }}, targetPort: redis}
    {{- end }}
    {{- if .Values.tls.enabled }}
    - {name: redis-tls, port: {{ int $service.tlsPort }}, targetPort: redis-tls}
    {{- end }}
