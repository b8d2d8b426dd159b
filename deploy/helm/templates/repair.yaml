{{- include "rivermark.prepareValues" . }}
{{- /*
A rollout replaces one pod and waits until it is ready, which it cannot be while the others are broken. So if no pod has ever been
ready, Helm deletes the StatefulSet to make way for this empty one, deletes that too, and creates the new one. The claims stay.
*/}}
{{- $exists := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rivermark.fullname" .) }}
{{- if and .Release.IsUpgrade $exists (not (include "rivermark.live" . | fromYaml).hasServed) }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- $pod := include "rivermark.jobPod" (dict "root" . "component" "repair" "args" (list "--version") "isHook" true) | fromYaml }}
{{- $_ := unset $pod.spec "restartPolicy" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "rivermark.metadata" (dict "root" . "component" "repair" "annotations" $hook) | nindent 2 }}
spec:
  replicas: 0
  serviceName: {{ include "rivermark.fullname" . }}-nodes
  selector:
    matchLabels: {{- toYaml $pod.metadata.labels | nindent 6 }}
  template: {{- toYaml $pod | nindent 4 }}
{{- end }}
