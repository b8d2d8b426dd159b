{{- include "rivermark.prepareValues" . }}
{{- if .Values.serviceAccount.create -}}
apiVersion: v1
kind: ServiceAccount
{{- $name := include "rivermark.serviceAccountName" . }}
metadata: {{- include "rivermark.metadata" (dict "root" . "name" $name "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
