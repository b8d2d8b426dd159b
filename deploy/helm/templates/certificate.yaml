{{- include "rivermark.prepareValues" . }}
{{- if and .Values.tls.enabled .Values.tls.certManager.issuerRef }}
{{- $name := include "rivermark.fullname" . }}
{{- $nodes := include "rivermark.nodesDomain" . }}
{{- /* The wildcard covers nodes that are added later. */}}
{{- $names := list (printf "*.%s" $nodes) $nodes }}
{{- range $service := list $name (printf "%s-http" $name) }}
{{- $short := printf "%s.%s" $service $.Release.Namespace }}
{{- $names = concat $names (list $service $short (printf "%s.svc" $short) (printf "%s.svc.%s" $short $.Values.clusterDomain)) }}
{{- end -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "rivermark.metadata" (dict "root" .) | nindent 2 }}
spec:
  secretName: {{ include "rivermark.tlsSecretName" . | quote }}
  issuerRef: {{- toYaml .Values.tls.certManager.issuerRef | nindent 4 }}
  commonName: {{ quote $name }}
  dnsNames: {{- concat $names .Values.tls.certManager.extraDnsNames | toYaml | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
{{- end }}
