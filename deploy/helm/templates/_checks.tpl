{{/* Rules that values.schema.json cannot express, or cannot explain. */}}
{{- define "rivermark.checkValues" -}}
{{- $values := .Values }}
{{- $name := include "rivermark.fullname" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) }}
{{- fail (printf "%q cannot name a Service: set fullnameOverride to lower-case letters, digits and hyphens, beginning with a letter" $name) }}
{{- end }}
{{- if lt (int $values.nodes) (int $values.replication) }}
{{- fail (printf "nodes is %d, but each shard has %d replicas on different nodes: set nodes to at least %[2]d, or lower replication" (int $values.nodes) (int $values.replication)) }}
{{- end }}
{{- if and $values.auth.password $values.auth.existingSecret }}
{{- fail "auth.password has no effect with auth.existingSecret: put the password into that Secret, and remove auth.password" }}
{{- end }}
{{- if and $values.auth.password (not $values.auth.enabled) }}
{{- fail "auth.password is set, but auth.enabled is false, so clients would need no password: remove one of them" }}
{{- end }}
{{- if eq $values.auth.passwordKey $values.auth.clusterSecretKey }}
{{- fail "auth.passwordKey equals auth.clusterSecretKey, so every client could act as a node: use two keys" }}
{{- end }}
{{- if has $values.auth.secondPasswordKey (list $values.auth.passwordKey $values.auth.clusterSecretKey) }}
{{- fail "auth.secondPasswordKey equals another key of the Secret: give it a key of its own" }}
{{- end }}
{{- if and $values.auth.secondPassword $values.auth.existingSecret }}
{{- fail "auth.secondPassword has no effect with auth.existingSecret: put the password into that Secret, under auth.secondPasswordKey" }}
{{- end }}
{{- if and $values.auth.secondPassword (not (include "rivermark.mountsPassword" .)) }}
{{- fail "auth.secondPassword needs auth.enabled, an image later than 0.6.0, and a first password without a line break" }}
{{- end }}
{{- with $values.tls }}
{{- if and .enabled (eq (empty .existingSecret) (empty .certManager.issuerRef)) }}
{{- fail "tls.enabled needs one source of certificates: set either tls.existingSecret or tls.certManager.issuerRef" }}
{{- end }}
{{- if and .enabled .allowPlaintext (eq (int $values.service.port) (int $values.service.tlsPort)) }}
{{- fail "service.port equals service.tlsPort, and tls.allowPlaintext opens both: change one of them" }}
{{- end }}
{{- end }}
{{- if and $values.metrics.serviceMonitor.enabled $values.networkPolicy.enabled (not $values.networkPolicy.httpFrom) }}
{{- fail "the NetworkPolicy would keep Prometheus from scraping the nodes: list its pods or its namespace in networkPolicy.httpFrom" }}
{{- end }}
{{- if le (int $values.terminationGracePeriodSeconds) (int $values.preStopSeconds) }}
{{- fail "a node would be killed before it transfers its leadership: set terminationGracePeriodSeconds well above preStopSeconds" }}
{{- end }}
{{- if and (include "rivermark.restoresFromVolume" .) (or $values.backup.location (not $values.backup.enabled)) (not $values.backup.persistence.existingClaim) }}
{{- fail "restore.files names a file, but there is no backup volume: set backup.persistence.existingClaim, or use s3://BUCKET/KEY" }}
{{- end }}
{{- if and (hasPrefix "/" $values.archive.location) (not $values.jobs.extraVolumeMounts) }}
{{- fail "archive.location is a directory, but no volume is mounted there: set jobs.extraVolumes and jobs.extraVolumeMounts, or use s3://BUCKET/PREFIX" }}
{{- end }}
{{- include "rivermark.checkConfig" . }}
{{- end }}

{{- define "rivermark.checkConfig" -}}
{{- $owners := dict
  "set the value of that name at the top level" (list "shards" "replication")
  "set nodes, shards and replication at the top level" (list "goal-file")
  "set placement.zoneLabel or placement.nodeZones" (list "zone")
  "use the values under auth" (list "requirepass" "protected-mode" "cluster-secret" "cluster-secret-file")
  "use the values under tls" (list "tls-port" "tls-cluster" "tls-auth-clients" "tls-cert-file" "tls-key-file" "tls-ca-cert-file")
  "set service.port or ipv6" (list "bind" "port" "rpc-address" "http-address")
  "it follows from the pod" (list "node-id" "role" "data-dir" "initial-nodes" "discovery-name" "advertise-rpc-address"
    "advertise-http-address" "advertise-resp-address" "advertise-resp-tls-address") }}
{{- range $advice, $keys := $owners }}
{{- range $key := $keys }}
{{- if hasKey $.Values.config $key }}
{{- fail (printf "config.%s is set by the chart, so remove it: %s" $key $advice) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* What an upgrade cannot change, as annotations of the StatefulSet. */}}
{{- define "rivermark.fixedValues" -}}
rivermark/cluster-tls: {{ include "rivermark.hasClusterTls" . | default "false" | quote }}
rivermark/persistence: {{ toJson .Values.persistence | quote }}
{{- end }}

{{/* Refuses such an upgrade before its hook has changed the cluster. Without an API server, `lookup` finds nothing. */}}
{{- define "rivermark.checkUpgrade" -}}
{{- $name := include "rivermark.fullname" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $new := include "rivermark.fixedValues" $ | fromYaml }}
{{- $old := merge (dict) (.metadata.annotations | default dict) $new }}
{{- /* Chart 0.7.0 recorded these values without the keys that were empty. */}}
{{- $persistence := get $old "rivermark/persistence" | fromJson }}
{{- include "rivermark.fillDefaults" (dict "values" $persistence "defaults" ($.Files.Get "defaults.yaml" | fromYaml).persistence) }}
{{- $_ := set $old "rivermark/persistence" (toJson $persistence) }}
{{- $delete := printf "kubectl delete statefulset %s --namespace %s" $name $.Release.Namespace }}
{{- $remedies := dict
  "cluster-tls" (printf "nodes with and without it cannot connect. Keep tls.enabled and tls.cluster so that it stays, or stop all nodes with `%s --cascade=foreground` and upgrade again" $delete)
  "persistence" (printf "a StatefulSet's claim template is immutable. Enlarge the claims with kubectl, run `%s --cascade=orphan`, and upgrade again" $delete) }}
{{- if not (include "rivermark.live" $ | fromYaml).hasServed }}
{{- /* All pods are replaced at once then, but not their claims. */}}
{{- $remedies = dict "persistence" (printf "the claims exist already. Run `%s`, delete those claims data-%s-N that hold no data, and upgrade again" $delete $name) }}
{{- end }}
{{- range $what, $remedy := $remedies }}
{{- $key := printf "rivermark/%s" $what }}
{{- if ne (get $old $key) (get $new $key) }}
{{- fail (printf "an upgrade cannot change %s from %s to %s: %s" $what (get $old $key) (get $new $key) $remedy) }}
{{- end }}
{{- end }}
{{- if not (or $.Values.auth.existingSecret (lookup "v1" "Secret" $.Release.Namespace $name)) }}
{{- fail (printf "the Secret %s is gone, and the running nodes would refuse a new cluster secret: restore it, or set auth.existingSecret" $name) }}
{{- end }}
{{- end }}
{{- end }}
