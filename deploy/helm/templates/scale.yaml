{{- include "rivermark.prepareValues" . }}
{{- /* The nodes follow goal.toml by themselves, except that surplus nodes have to be emptied before their pods are deleted. */}}
{{- $name := include "rivermark.fullname" . }}
{{- $nodes := int .Values.nodes }}
{{- $seconds := int .Values.scaling.waitSeconds }}
{{- $isEarlier := include "rivermark.pinsEarlierImage" . }}
{{- $args := list "cluster" "scale" "--nodes" (toString $nodes) }}
{{- with .Values.shards }}
{{- $args = concat $args (list "--shards" (int . | toString)) }}
{{- else }}
{{- $args = append $args "--keep-shards" }}
{{- end }}
{{- if not $isEarlier }}
{{- $args = concat $args (list "--replication" (int .Values.replication | toString)) }}
{{- end }}
{{- $args = concat $args (list "--wait-for" "removal" "--wait-seconds" (toString $seconds)) }}
{{- if .Values.scaling.force }}
{{- $args = append $args "--force" }}
{{- end }}
{{- /* The command follows the progress on one node, which has to stay. Node 1 always does, and is the last to be upgraded. */}}
{{- $address := printf "%s-1.%s:8379" $name (include "rivermark.nodesDomain" .) }}
{{- $pod := dict "root" . "component" "scale" "args" $args "address" $address }}
{{- $needsShards := printf "image %s cannot scale the cluster without a number of shards: set shards to the number that `rivermark cluster status` shows, or to 1 for a new cluster" .Values.image.tag }}

{{- if .Values.scaling.hook }}
{{- $live := include "rivermark.live" . | fromYaml }}
{{- $shrinks := lt $nodes (int $live.nodes) }}
{{- /* Nodes adopt a number only when they see it change, which they do not if the last hook has failed or was a moment ago. */}}
{{- $last := lookup "batch/v1" "Job" .Release.Namespace (printf "%s-scale" $name) }}
{{- $undoesShrinking := gt $nodes (dig "metadata" "annotations" "rivermark/nodes" $nodes $last | int) }}
{{- /* The rollout that would replace such nodes waits for the new pods, which wait to be admitted. */}}
{{- $growsEarlierNodes := and $live.ignoresGoal (gt $nodes (int $live.nodes)) }}
{{- $isNeeded := and $live.hasServed (or $shrinks $undoesShrinking $growsEarlierNodes $isEarlier) }}
{{- if and $isNeeded (include "rivermark.cannotKeepShards" .) }}
{{- fail $needsShards }}
{{- end }}
{{- /* A rollback runs the hooks that were stored with its target, when nobody knew whether it would shrink the cluster. */}}
{{- $events := empty $isNeeded | ternary "pre-rollback" "pre-upgrade,pre-rollback" }}
{{- $hook := dict "helm.sh/hook" $events "helm.sh/hook-delete-policy" "before-hook-creation" "rivermark/nodes" (toString $nodes) }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "rivermark.metadata" (dict "root" . "suffix" "scale" "component" "scale" "annotations" $hook) | nindent 2 }}
spec:
  # A retry would set the goal again after somebody has cancelled it.
  backoffLimit: 0
  # Helm does not delete hooks with the release. Until then, the log shows what has moved.
  ttlSecondsAfterFinished: 86400
  template: {{- include "rivermark.jobPod" (merge (dict "isHook" true "waitSeconds" 60) $pod) | nindent 4 }}
{{- end }}

{{- /* Not a post-install hook: with --wait, that would run only once the pods are ready that it has to admit. */}}
{{- if and $isEarlier (or (not .Values.scaling.hook) (and .Release.IsInstall (gt $nodes (int .Values.replication)))) }}
{{- if not .Values.shards }}
{{- fail $needsShards }}
{{- end }}
---
{{ include "rivermark.job" (merge (dict "waitSeconds" $seconds "retries" 6) $pod) }}
{{- end }}
