{{- define "rivermark.forcesRollout" -}}
{{ if eq (int .Values.rollout.forceRevision) (int .Release.Revision) }}true{{ end }}
{{- end }}

{{/*
The ids of the nodes before this upgrade, as YAML:
  ready     those whose pod serves
  down      all others
  outdated  those whose pod has another template than this upgrade gives it
*/}}
{{- define "rivermark.rollout" -}}
{{- $name := include "rivermark.fullname" . }}
{{- $checksum := include "rivermark.nodePodChecksum" . }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $ready := list }}
{{- $down := list }}
{{- $outdated := list }}
{{- range $id := untilStep 1 ((include "rivermark.live" . | fromYaml).nodes | add1 | int) 1 }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $id) }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if and $isReady (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
{{- $ready = append $ready $id }}
{{- else }}
{{- $down = append $down $id }}
{{- end }}
{{- $annotations := dig "metadata" "annotations" dict $pod }}
{{- /* A StatefulSet that is created again lacks the annotation of `kubectl rollout restart`. */}}
{{- $losesAnnotation := and (not $statefulSet) (hasKey $annotations "kubectl.kubernetes.io/restartedAt") }}
{{- if and $pod (or $losesAnnotation (ne (get $annotations "rivermark/template") $checksum)) }}
{{- $outdated = append $outdated $id }}
{{- end }}
{{- end }}
{{- dict "ready" $ready "down" $down "outdated" $outdated | toYaml }}
{{- end }}

{{/*
Refuses a rollout that would stop a majority which serves now. A StatefulSet replaces its pods from the highest id down, and
waits for each. So it stops a pod whatever the state of those with lower ids, and any nodes may share a shard.
*/}}
{{- define "rivermark.checkRollout" -}}
{{- $rollout := include "rivermark.rollout" . | fromYaml }}
{{- $isRolling := eq .Values.rollout.strategy "RollingUpdate" }}
{{- if and $isRolling (gt (len $rollout.ready) (len $rollout.down)) (not (include "rivermark.forcesRollout" .)) }}
{{- $name := include "rivermark.fullname" . }}
{{- $goal := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "goal.toml" "" }}
{{- $replication := regexFind "replication = [0-9]+" $goal | trimPrefix "replication = " | atoi | default .Values.replication }}
{{- $tolerated := div (sub (min $replication .Values.replication) 1) 2 }}
{{- range $id := reverse $rollout.ready }}
{{- $down := list }}
{{- range $rollout.down }}
{{- if lt (int .) (int $id) }}{{ $down = append $down (printf "%s-%d" $name (int .)) }}{{ end }}
{{- end }}
{{- if and (has $id $rollout.outdated) (le (int $id) (int $.Values.nodes)) $down (ge (len $down) (int $tolerated)) }}
{{- $cause := printf "this upgrade would restart %s-%d while %s is not ready, and shards would lose their majority." $name (int $id) (join " and " $down) }}
{{- $repair := "If the upgrade is what repairs it, add `--set rollout.strategy=OnDelete`, delete that pod, and once it is ready upgrade with `--set rollout.strategy=RollingUpdate`." }}
{{- fail (printf "%s Repair it first. %s To accept the outage, add `--set rollout.forceRevision=%d`" $cause $repair (int $.Release.Revision)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
