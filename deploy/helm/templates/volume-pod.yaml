{{- include "rivermark.prepareValues" . }}
{{- $pod := .Values.volumePod }}
{{- if $pod.node }}
{{- $node := printf "%s-%d" (include "rivermark.fullname" .) (int $pod.node) }}
{{- $defaults := include "rivermark.containerDefaults" . | fromYaml }}
{{- $_ := set $defaults "image" ($pod.image | default $defaults.image) -}}
# A pod's specification is immutable, and a Deployment replaces it.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "volume" "component" "volume") | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "rivermark.releaseSelector" . | nindent 6 }}
      app.kubernetes.io/component: volume
  template:
    metadata:
      labels: {{- include "rivermark.podLabels" (dict "root" . "component" "volume" "extra" .Values.jobs.podLabels) | nindent 8 }}
    spec:
      serviceAccountName: {{ include "rivermark.serviceAccountName" . | quote }}
      {{- include "rivermark.podDefaults" . | nindent 6 }}
      terminationGracePeriodSeconds: 1
      # Only pods on one machine can share the volume.
      affinity:
        podAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {statefulset.kubernetes.io/pod-name: {{ quote $node }}}
      containers:
        - name: volume
          {{- toYaml $defaults | nindent 10 }}
          {{- if $pod.image }}
          command: [sleep, "86400"]
          {{- else }}
          # The image has no `sleep`, so this waits for a node that does not exist.
          args: [health, --address, "127.0.0.1:1", --wait-seconds, "86400"]
          {{- end }}
          {{- with .Values.jobs.extraEnv }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.jobs.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          # Reading a replica takes as much memory as it takes in the node.
          resources: {{- dict "requests" .Values.jobs.resources.requests "limits" .Values.resources.limits | toYaml | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data, readOnly: {{ $pod.readOnly }}}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.jobs.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $node }}}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.jobs.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
