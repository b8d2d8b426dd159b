{{- include "rivermark.prepareValues" . }}
{{- if not .Values.auth.existingSecret }}
{{- $auth := .Values.auth }}
{{- $existing := (lookup "v1" "Secret" .Release.Namespace (include "rivermark.fullname" .)).data | default dict -}}
apiVersion: v1
kind: Secret
{{- /* It outlives the release as the volumes do, so that a new installation on them has the same password. */}}
metadata: {{- include "rivermark.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
type: Opaque
data:
  {{ quote $auth.clusterSecretKey }}: {{ get $existing $auth.clusterSecretKey | default (randAlphaNum 48 | b64enc) | quote }}
  {{ quote $auth.passwordKey }}: {{ coalesce (b64enc $auth.password) (get $existing $auth.passwordKey) (randAlphaNum 32 | b64enc) | quote }}
  {{- with $auth.secondPassword }}
  {{ quote $auth.secondPasswordKey }}: {{ b64enc . | quote }}
  {{- end }}
{{- end }}
