{{- include "rivermark.prepareValues" . }}
{{- include "rivermark.checkValues" . }}
{{- include "rivermark.checkUpgrade" . }}
{{- include "rivermark.checkRollout" . }}
{{- $pod := include "rivermark.nodePod" . | fromYaml }}
{{- $_ := set $pod.metadata.annotations "rivermark/template" (include "rivermark.nodePodChecksum" .) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "rivermark.metadata" (dict "root" . "annotations" (include "rivermark.fixedValues" . | fromYaml)) | nindent 2 }}
spec:
  replicas: {{ int .Values.nodes }}
  # A pod's ordinal is its node id, and those start at 1.
  ordinals:
    start: 1
  serviceName: {{ include "rivermark.fullname" . }}-nodes
  # The first pod cannot become ready without the others.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.rollout.strategy }}
    {{- if eq .Values.rollout.strategy "RollingUpdate" }}
    # Without it, a pod that is deleted before the rollout has reached it returns with the old template.
    rollingUpdate: {partition: 0}
    {{- end }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "rivermark.nodeSelector" . | nindent 6 }}
  template: {{- toYaml $pod | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .Values.persistence.annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
