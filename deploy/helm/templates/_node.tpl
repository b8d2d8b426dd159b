{{/* The variables of a node's container. Takes root, and optionally the nodeId of a pod that is not the StatefulSet's. */}}
{{- define "rivermark.nodeEnv" -}}
{{- $id := .nodeId }}
{{- with $root := .root }}
{{- $host := printf "$(POD_NAME).%s" (include "rivermark.nodesDomain" .) }}
{{- $placement := .Values.placement }}
{{- $credentials := dict "root" . "tls" .Values.tls.enabled -}}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  - name: RIVERMARK_NODE_ID
    {{- if $id }}
    value: {{ quote $id }}
    {{- else }}
    valueFrom:
      fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
    {{- end }}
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
  {{- include "rivermark.credentialsEnv" $credentials | nindent 2 }}
  # For `kubectl exec … /rivermark top` and the other commands.
  - {name: RIVERMARK_ADDRESS, value: "{{ $host }}:8379"}
  {{- if include "rivermark.mountsPassword" . }}
  - {name: RIVERMARK_PASSWORD_FILE, value: /passwords/password}
  - {name: RIVERMARK_REQUIREPASS_FILE, value: /passwords/password}
  - {name: RIVERMARK_REQUIREPASS_SECOND_FILE, value: /passwords/second-password}
  {{- else if .Values.auth.enabled }}
  {{- range list "RIVERMARK_PASSWORD" "RIVERMARK_REQUIREPASS" }}
  - name: {{ . }}
    valueFrom:
      secretKeyRef:
        name: {{ include "rivermark.secretName" $root | quote }}
        key: {{ $root.Values.auth.passwordKey | quote }}
  {{- end }}
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.extraEnvFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The pod template of the nodes. */}}
{{- define "rivermark.nodePod" -}}
{{- $name := include "rivermark.fullname" . }}
{{- $placement := .Values.placement }}
{{- $nodes := dict "matchLabels" (include "rivermark.nodeSelector" . | fromYaml) }}
{{- $credentials := dict "root" . "tls" .Values.tls.enabled }}
{{- /* Nodes read these only when they start. Certificates, mounted passwords and the goal are not among them. */}}
{{- $mountsPassword := include "rivermark.mountsPassword" . }}
{{- $password := empty $mountsPassword | ternary .Values.auth.password "" }}
{{- $checksum := list (include "rivermark.config" .) $placement.nodeZones $password | toJson | sha256sum }}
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
metadata:
  labels: {{- include "rivermark.podLabels" (dict "root" . "component" "node" "extra" .Values.podLabels) | nindent 4 }}
  annotations: {{- merge $annotations .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  serviceAccountName: {{ include "rivermark.serviceAccountName" . | quote }}
  {{- include "rivermark.podDefaults" . | nindent 2 }}
  terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with $affinity }}
  affinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $spread }}
  topologySpreadConstraints: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.extraInitContainers }}
  initContainers: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: rivermark
      {{- include "rivermark.containerDefaults" . | nindent 6 }}
      args: [server]
      {{- include "rivermark.nodeEnv" (dict "root" .) | nindent 6 }}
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
        {{- get $.Values.probes $probe | toYaml | nindent 8 }}
      {{- end }}
      {{- with int .Values.preStopSeconds }}
      lifecycle:
        preStop:
          sleep: {seconds: {{ . }}}
      {{- end }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /config, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- include "rivermark.credentialsMounts" $credentials | nindent 8 }}
        {{- if $mountsPassword }}
        - {name: passwords, mountPath: /passwords, readOnly: true}
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    - {name: config, configMap: {name: {{ quote $name }}}}
    - {name: tmp, emptyDir: {}}
    {{- include "rivermark.credentialsVolumes" $credentials | nindent 4 }}
    {{- if $mountsPassword }}
    - name: passwords
      secret:
        secretName: {{ include "rivermark.secretName" . | quote }}
        defaultMode: 288 # 0440
        # For the second password. Without the first, a node does not start.
        optional: true
        items:
          - {key: {{ quote .Values.auth.passwordKey }}, path: password}
          - {key: {{ quote .Values.auth.secondPasswordKey }}, path: second-password}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/* Pods carry it as an annotation, which tells whether a rollout would restart them. */}}
{{- define "rivermark.nodePodChecksum" -}}
{{ include "rivermark.nodePod" . | fromYaml | toJson | sha256sum }}
{{- end }}
