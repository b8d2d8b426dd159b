{{/* These three are "true" or empty. */}}
{{- define "rivermark.hasPlainPort" -}}
{{ if or (not .Values.tls.enabled) .Values.tls.allowPlaintext }}true{{ end }}
{{- end }}

{{- define "rivermark.hasClusterTls" -}}
{{ if and .Values.tls.enabled .Values.tls.cluster }}true{{ end }}
{{- end }}

{{- define "rivermark.restoresFromVolume" -}}
{{ range .Values.restore.files }}{{ if not (hasPrefix "s3://" .) }}true{{ break }}{{ end }}{{ end }}
{{- end }}

{{/* Kubernetes would expand $(NAME) in an argument, and turn $$ into $. */}}
{{- define "rivermark.literalArgs" -}}
{{- $escaped := list }}
{{- range . }}{{ $escaped = append $escaped (replace "$" "$$" .) }}{{ end }}
{{- toJson $escaped }}
{{- end }}

{{- define "rivermark.podDefaults" -}}
automountServiceAccountToken: false
# The variables of a Service named rivermark would look like settings.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "rivermark.containerDefaults" -}}
image: {{ include "rivermark.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/*
The credentials of the RPC port; each of the three takes root and tls. They are variables and not lines of the ConfigMap,
because a hook runs before the ConfigMap is updated.
*/}}
{{- define "rivermark.credentialsEnv" -}}
- {name: RIVERMARK_CLUSTER_SECRET_FILE, value: /secret/cluster-secret}
{{- if .tls }}
- {name: RIVERMARK_TLS_CERT_FILE, value: /tls/tls.crt}
- {name: RIVERMARK_TLS_KEY_FILE, value: /tls/tls.key}
- {name: RIVERMARK_TLS_CA_CERT_FILE, value: /tls/ca.crt}
- {name: RIVERMARK_TLS_CLUSTER, value: {{ .root.Values.tls.cluster | quote }}}
{{- end }}
{{- end }}

{{- define "rivermark.credentialsMounts" -}}
- {name: secret, mountPath: /secret, readOnly: true}
{{- if .tls }}
- {name: tls, mountPath: /tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "rivermark.credentialsVolumes" -}}
- name: secret
  secret:
    secretName: {{ include "rivermark.secretName" .root | quote }}
    defaultMode: 288 # 0440
    items:
      - {key: {{ .root.Values.auth.clusterSecretKey | quote }}, path: cluster-secret}
{{- if .tls }}
- name: tls
  secret:
    secretName: {{ include "rivermark.tlsSecretName" .root | quote }}
    defaultMode: 288 # 0440
{{- end }}
{{- end }}

{{/*
The pod template of a Job that runs one command. Takes root, component and args, and optionally:
  address, waitSeconds  the command goes to this HTTP port, once that serves
  backups               the backup volume is mounted
  envFrom               sources of variables, besides `jobs.extraEnvFrom`
  isHook                the pod uses nothing that the upgrade may be about to create
*/}}
{{- define "rivermark.jobPod" -}}
{{- $root := .root }}
{{- $jobs := $root.Values.jobs }}
{{- $credentials := dict "root" $root "tls" (include "rivermark.hasClusterTls" $root) -}}
metadata:
  labels: {{- include "rivermark.podLabels" (dict "root" $root "component" .component "extra" $jobs.podLabels) | nindent 4 }}
  {{- with $jobs.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: {{ .restartPolicy | default "Never" }}
  {{- if not .isHook }}
  serviceAccountName: {{ include "rivermark.serviceAccountName" $root | quote }}
  {{- end }}
  {{- include "rivermark.podDefaults" $root | nindent 2 }}
  {{- if .address }}
  initContainers:
    - name: wait
      {{- include "rivermark.containerDefaults" $root | nindent 6 }}
      args: [health, --serving, --address, {{ .address | quote }}, --wait-seconds, {{ .waitSeconds | int | quote }}]
      resources: {{- toYaml $jobs.resources | nindent 8 }}
  {{- end }}
  containers:
    - name: {{ .component }}
      {{- include "rivermark.containerDefaults" $root | nindent 6 }}
      args: {{ include "rivermark.literalArgs" .args }}
      env:
        {{- with .address }}
        - {name: RIVERMARK_ADDRESS, value: {{ quote . }}}
        {{- end }}
        {{- include "rivermark.credentialsEnv" $credentials | nindent 8 }}
        {{- with $jobs.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with concat $jobs.extraEnvFrom (.envFrom | default list) }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      resources: {{- toYaml $jobs.resources | nindent 8 }}
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
        {{- include "rivermark.credentialsMounts" $credentials | nindent 8 }}
        {{- if .backups }}
        - {name: backups, mountPath: /backups}
        {{- end }}
        {{- with $jobs.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- include "rivermark.credentialsVolumes" $credentials | nindent 4 }}
    {{- with $jobs.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- if .backups }}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ include "rivermark.backupClaimName" $root | quote }}
    {{- end }}
{{- end }}

{{/* An ordinary Job; takes what `jobPod` takes. Its pod template is immutable, so another template gets another name. */}}
{{- define "rivermark.job" -}}
{{- $pod := include "rivermark.jobPod" . }}
{{- $suffix := printf "%s-%s" .component (sha256sum $pod | trunc 8) -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "rivermark.metadata" (dict "root" .root "suffix" $suffix "component" .component) | nindent 2 }}
spec:
  backoffLimit: {{ .retries }}
  template: {{- $pod | nindent 4 }}
{{- end }}
