{{- include "rivermark.checkValues" . }}
{{- include "rivermark.checkUpgrade" . }}
{{- $name := include "rivermark.fullname" . }}
{{- $host := printf "$(POD_NAME).%s" (include "rivermark.nodesDomain" .) }}
{{- $placement := .Values.placement }}
{{- $nodes := dict "matchLabels" (include "rivermark.nodeSelector" . | fromYaml) }}
{{- $credentials := dict "root" . "tls" .Values.tls.enabled }}
{{- /* Nodes read these only when they start. Certificates and the goal are not among them. */}}
{{- $checksum := list (include "rivermark.config" .) $placement.nodeZones .Values.auth.password | toJson | sha256sum }}
{{- $annotations := dict "checksum/config" $checksum }}
{{- if not (include "rivermark.pinsEarlierImage" .) }}
{{- $_ := set $annotations "rivermark/reads-goal-file" "true" }}
{{- end }}

{{- $affinity := deepCopy .Values.affinity }}
{{- $machine := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
{{- if not $affinity.podAntiAffinity }}
{{- if eq $placement.machines "required" }}
{{- $_ := set $affinity "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $machine)) }}
{{- else if eq $placement.machines "preferred" }}
{{- $term := dict "weight" 100 "podAffinityTerm" $machine }}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
{{- end }}
{{- end }}

{{- $spread := .Values.topologySpreadConstraints }}
{{- if ne $placement.zones "none" }}
{{- $otherwise := eq $placement.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
{{- $spread = append $spread (dict "maxSkew" 1 "topologyKey" $placement.zoneLabel "whenUnsatisfiable" $otherwise "labelSelector" $nodes) }}
{{- end -}}

apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "rivermark.metadata" (dict "root" . "annotations" (include "rivermark.fixedValues" . | fromYaml)) | nindent 2 }}
spec:
  replicas: {{ int .Values.nodes }}
  # A pod's ordinal is its node id, and those start at 1.
  ordinals:
    start: 1
  serviceName: {{ $name }}-nodes
  # The first pod cannot become ready without the others.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without it, a pod that is deleted before the rollout has reached it returns with the old template.
    rollingUpdate: {partition: 0}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector: {{- toYaml $nodes | nindent 4 }}
  template:
    metadata:
      labels: {{- include "rivermark.podLabels" (dict "root" . "component" "node" "extra" .Values.podLabels) | nindent 8 }}
      annotations: {{- merge $annotations .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ include "rivermark.serviceAccountName" . | quote }}
      {{- include "rivermark.podDefaults" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $spread }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: rivermark
          {{- include "rivermark.containerDefaults" . | nindent 10 }}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: RIVERMARK_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- if $placement.nodeZones }}
            - {name: RIVERMARK_CONFIG, value: "/config/node-$(RIVERMARK_NODE_ID).toml"}
            {{- else }}
            - {name: RIVERMARK_CONFIG, value: /config/rivermark.toml}
            - name: RIVERMARK_ZONE
              valueFrom:
                fieldRef: {fieldPath: {{ printf "metadata.labels['%s']" $placement.zoneLabel | quote }}}
            {{- end }}
            # Not in the configuration file, where an earlier image would refuse it, also in a pod that the rollout has not reached.
            - {name: RIVERMARK_GOAL_FILE, value: /config/goal.toml}
            # Not the root of the volume, which belongs to root and may hold lost+found.
            - {name: RIVERMARK_DATA_DIR, value: /data/node}
            - {name: RIVERMARK_ADVERTISE_RPC_ADDRESS, value: "{{ $host }}:16379"}
            - {name: RIVERMARK_ADVERTISE_HTTP_ADDRESS, value: "{{ $host }}:8379"}
            {{- if include "rivermark.hasPlainPort" . }}
            - {name: RIVERMARK_ADVERTISE_RESP_ADDRESS, value: "{{ $host }}:6379"}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: RIVERMARK_ADVERTISE_RESP_TLS_ADDRESS, value: "{{ $host }}:6380"}
            {{- end }}
            {{- include "rivermark.credentialsEnv" $credentials | nindent 12 }}
            # For `kubectl exec … /rivermark top` and the other commands.
            - {name: RIVERMARK_ADDRESS, value: "{{ $host }}:8379"}
            {{- if .Values.auth.enabled }}
            {{- range list "RIVERMARK_PASSWORD" "RIVERMARK_REQUIREPASS" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef:
                  name: {{ include "rivermark.secretName" $ | quote }}
                  key: {{ $.Values.auth.passwordKey | quote }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            {{- if include "rivermark.hasPlainPort" . }}
            - {name: redis, containerPort: 6379}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - {name: redis-tls, containerPort: 6380}
            {{- end }}
            - {name: rpc, containerPort: 16379}
            - {name: http, containerPort: 8379}
          {{- /* With /readyz, one shard without a majority would take every pod out of the Service. */}}
          {{- range $probe, $path := dict "startup" "/livez" "liveness" "/livez" "readiness" "/servingz" }}
          {{ $probe }}Probe:
            httpGet: {path: {{ $path }}, port: http}
            {{- get $.Values.probes $probe | toYaml | nindent 12 }}
          {{- end }}
          {{- with int .Values.preStopSeconds }}
          lifecycle:
            preStop:
              sleep: {seconds: {{ . }}}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- include "rivermark.credentialsMounts" $credentials | nindent 12 }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ quote $name }}}}
        - {name: tmp, emptyDir: {}}
        {{- include "rivermark.credentialsVolumes" $credentials | nindent 8 }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
