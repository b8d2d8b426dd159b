{{- include "rivermark.prepareValues" . }}
{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "rivermark.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "rivermark.nodeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 16379}, {port: 8379}]
      from:
        - podSelector:
            matchLabels: {{- include "rivermark.releaseSelector" . | nindent 14 }}
    - ports:
        {{- if include "rivermark.hasPlainPort" . }}
        - port: 6379
        {{- end }}
        {{- if .Values.tls.enabled }}
        - port: 6380
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with .Values.networkPolicy.routersFrom }}
    - ports: [{port: 16379}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- with .Values.networkPolicy.httpFrom }}
    - ports: [{port: 8379}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
