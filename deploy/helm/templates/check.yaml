{{- include "rivermark.prepareValues" . }}
{{- /* The new image checks the new settings, before the upgrade has changed the ConfigMap or any pod. */}}
{{- $rollout := include "rivermark.rollout" . | fromYaml }}
{{- $isSkipped := or (include "rivermark.forcesRollout" .) (include "rivermark.pinsImageWithoutChecks" .) }}
{{- if and $rollout.ready $rollout.outdated (not $isSkipped) }}
{{- $metadata := dict "root" . "suffix" "check" "component" "check" }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "rivermark.metadata" (merge (dict "annotations" (merge (dict "helm.sh/hook-weight" "-2") $hook)) $metadata) | nindent 2 }}
data: {{- include "rivermark.configFiles" . | trim | nindent 2 }}
---
{{- $hook = merge (dict "helm.sh/hook-weight" "-1" "helm.sh/hook-output-log-policy" "hook-failed") $hook }}
apiVersion: batch/v1
kind: Job
metadata: {{- include "rivermark.metadata" (merge (dict "annotations" $hook) $metadata) | nindent 2 }}
spec:
  backoffLimit: 0
  # An image that cannot be pulled must fail the check too.
  activeDeadlineSeconds: 240
  # Helm does not delete a hook that has failed. Until then, its log has the reason.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "rivermark.podLabels" (dict "root" . "component" "check" "extra" .Values.jobs.podLabels) | nindent 8 }}
      {{- with .Values.jobs.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "rivermark.podDefaults" . | nindent 6 }}
      containers:
        - name: check
          {{- include "rivermark.containerDefaults" . | nindent 10 }}
          args: [server, --check]
          {{- include "rivermark.nodeEnv" (dict "root" . "nodeId" 1) | nindent 10 }}
          resources: {{- toYaml .Values.jobs.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
      volumes:
        - {name: config, configMap: {name: {{ include "rivermark.fullname" . }}-check}}
{{- end }}
