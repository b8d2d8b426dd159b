{{/*
What the release looks like before this upgrade, as YAML. Without an API server, `lookup` finds nothing.
  nodes        how many nodes it may have
  hasServed    whether any of their pods has ever been ready
  ignoresGoal  whether a node is too old to read the goal file
*/}}
{{- define "rivermark.live" -}}
{{- $name := include "rivermark.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $live := dict "nodes" 0 "hasServed" false "ignoresGoal" false }}
{{- if .Release.IsUpgrade }}
{{- /* `kubectl scale` may have changed the StatefulSet, and to enlarge volumes it is deleted while its pods stay. */}}
{{- $replicas := lookup "apps/v1" "StatefulSet" $namespace $name | dig "spec" "replicas" 0 }}
{{- $goal := lookup "v1" "ConfigMap" $namespace $name | dig "data" "goal.toml" "" }}
{{- $stated := regexFind "nodes = [0-9]+" $goal | trimPrefix "nodes = " | atoi }}
{{- $_ := set $live "nodes" (max $replicas $stated) }}
{{- range $id := untilStep 1 (max $live.nodes (add1 .Values.nodes) | add1 | int) 1 }}
{{- with lookup "v1" "Pod" $namespace (printf "%s-%d" $name $id) }}
{{- $_ := set $live "nodes" (max $live.nodes $id) }}
{{- if include "rivermark.hasBeenReady" . }}
{{- $_ := set $live "hasServed" true }}
{{- end }}
{{- if not (dig "metadata" "annotations" "rivermark/reads-goal-file" "" .) }}
{{- $_ := set $live "ignoresGoal" true }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $live }}
{{- end }}

{{/* Takes a pod. A kubelet first reports it as initialized and not ready, so a later change of the latter means that it was ready. */}}
{{- define "rivermark.hasBeenReady" -}}
{{- $conditions := dict }}
{{- range dig "status" "conditions" list . }}{{ $_ := set $conditions .type . }}{{ end }}
{{- $changed := dig "Ready" "lastTransitionTime" "" $conditions }}
{{- $initialized := dig "Initialized" "lastTransitionTime" "" $conditions }}
{{- if or (eq (dig "Ready" "status" "" $conditions) "True") (gt $changed $initialized) }}true{{ end }}
{{- end }}

{{/* Whether the values ask for an image that does not read the goal file. Only its tag can tell. */}}
{{- define "rivermark.pinsEarlierImage" -}}
{{ if has .Values.image.tag (list "0.3.0" "v0.3.0") }}true{{ end }}
{{- end }}

{{/* Whether the values ask for an image that neither reloads passwords, nor has the checks that the hooks run. */}}
{{- define "rivermark.pinsImageWithoutChecks" -}}
{{ if regexMatch "^v?0\\.[3-6]\\.0$" .Values.image.tag }}true{{ end }}
{{- end }}

{{/*
Whether the hook is to keep the shards, but its image lacks `--keep-shards`. It gets the flag all the same, and fails: without the
flag it would add shards, and without a hook, a rollback would delete pods that still have data.
*/}}
{{- define "rivermark.cannotKeepShards" -}}
{{ if and (not .Values.shards) (regexMatch "^v?0\\.[3-7]\\.0$" .Values.image.tag) }}true{{ end }}
{{- end }}

{{/*
Whether nodes read the password from a file. Otherwise it stays in a variable, which is also the case for a password that is not
one line: a node would read only its first line, while clients send all of it.
*/}}
{{- define "rivermark.mountsPassword" -}}
{{- if and .Values.auth.enabled (not (include "rivermark.pinsImageWithoutChecks" .)) }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "rivermark.secretName" .) }}
{{- $stored := dig "data" .Values.auth.passwordKey "" $secret | b64dec }}
{{- if not (regexMatch "[\r\n]" (.Values.auth.password | default $stored)) }}true{{ end }}
{{- end }}
{{- end }}

{{/*
What becomes of `restore.files`:
  hook   a hook restores them: at installation, or in the upgrade that repairs an installation which did not get that far
  job    an ordinary Job does, because the chart is only rendered, and hooks would run at every sync
  empty  nothing
*/}}
{{- define "rivermark.restoreMode" -}}
{{- if .Values.restore.files }}
{{- $name := printf "%s-restore" (include "rivermark.fullname" .) }}
{{- if not (or .Values.scaling.hook (lookup "v1" "ServiceAccount" .Release.Namespace "default")) }}job
{{- else if .Release.IsInstall }}hook
{{- else }}
{{- with $pending := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- /* The Job goes on when Helm stops waiting for it. An older one is that of an earlier installation. */}}
{{- $job := lookup "batch/v1" "Job" $.Release.Namespace $name }}
{{- if lt (dig "status" "completionTime" "" $job) $pending.metadata.creationTimestamp }}hook{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
