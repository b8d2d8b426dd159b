{{/*
Completes and checks the values. Every template begins with it, because Helm promises no order among them.

Helm deletes a key that is empty in a values file, together with its default, and templates cannot read values.yaml. So
defaults.yaml repeats that file.
*/}}
{{- define "rivermark.prepareValues" -}}
{{- $defaults := .Files.Get "defaults.yaml" | fromYaml }}
{{- include "rivermark.fillDefaults" (dict "values" .Values "defaults" $defaults) }}
{{- include "rivermark.checkTexts" (dict "values" (omit .Values "config" "global") "defaults" $defaults "prefix" "") }}
{{- include "rivermark.checkSettingTypes" .Values.config }}
{{- end }}

{{/*
Takes values and defaults, and adds to the former what is empty there. In an object that goes to Kubernetes as it is (isVerbatim),
null remains the way to remove a field, or all requests or limits.
*/}}
{{- define "rivermark.fillDefaults" -}}
{{- range $key, $default := .defaults }}
{{- $isSection := kindIs "map" $default }}
{{- $isRemovable := and $.isVerbatim (or (not $isSection) (has $key (list "requests" "limits"))) }}
{{- if and (kindIs "invalid" (index $.values $key)) (not $isRemovable) }}
{{- $_ := set $.values $key $default }}
{{- else if and $isSection (index $.values $key | kindIs "map") }}
{{- $isVerbatim := or $.isVerbatim (has $key (list "resources" "podSecurityContext" "securityContext" "probes" "labels")) }}
{{- include "rivermark.fillDefaults" (dict "values" (index $.values $key) "defaults" $default "isVerbatim" $isVerbatim) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Takes path and value. YAML has turned 0123 into 83, 1.10 into 1.1 and `no` into false before the chart sees them, so what was typed
is lost. The schema lets such values pass, because its message could not name the fix. This one omits the value, which may be a password.
*/}}
{{- define "rivermark.requireText" -}}
{{- if not (kindIs "string" .value) }}
{{- $kind := get (dict "bool" "a boolean" "invalid" "null") (kindOf .value) | default "a number" }}
{{- fail (printf "%s must be text, but was read as %s: put it in quotes, or use --set-string" .path $kind) }}
{{- end }}
{{- end }}

{{/*
Takes values, their defaults, the prefix of their paths, and whether all of them are text (isText). A value is text if its default is,
or if it is in one of the lists or maps of text, whether the chart's own or those in objects of Kubernetes. Quantities may be numbers.
*/}}
{{- define "rivermark.checkTexts" -}}
{{- range $key, $value := omit .values "resources" }}
{{- $path := print $.prefix $key }}
{{- $default := index $.defaults $key }}
{{- if and $.isText (has $key (list "true" "false")) }}
{{- fail (printf "%s is what YAML makes of a key such as y, no or on: put it in quotes" $path) }}
{{- else if kindIs "map" $value }}
{{- $isText := regexMatch "([lL]abels|[aA]nnotations|^nodeSelector|^issuerRef)$" $key }}
{{- include "rivermark.checkTexts" (dict "values" $value "defaults" ($default | default dict) "prefix" (print $path ".") "isText" $isText) }}
{{- else if kindIs "slice" $value }}
{{- range $index, $item := $value }}
{{- $itemPath := printf "%s[%d]" $path $index }}
{{- if kindIs "map" $item }}
{{- include "rivermark.checkTexts" (dict "values" $item "defaults" dict "prefix" (print $itemPath ".")) }}
{{- else if has $key (list "args" "command" "extraArgs" "extraDnsNames" "files" "loadBalancerSourceRanges" "nodeZones") }}
{{- include "rivermark.requireText" (dict "path" $itemPath "value" $item) }}
{{- end }}
{{- end }}
{{- else if or $.isText (and (or (kindIs "string" $default) (eq $key "value")) (not (kindIs "invalid" $value))) }}
{{- include "rivermark.requireText" (dict "path" $path "value" $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes `config`. The settings that are not listed take numbers, or words among which a node reads false as "no". */}}
{{- define "rivermark.checkSettingTypes" -}}
{{- $texts := list "client-output-buffer-limit" "external-addresses" "log-level" "metrics-streams" "metrics-streams-private"
  "metrics-users" "node-id-from-ip" "queues-exclude" "redis-version" "requirepass-file" "requirepass-second-file" "sentinel-names" }}
{{- range $key, $value := . }}
{{- $path := print "config." $key }}
{{- $isFloat := kindIs "float64" $value }}
{{- if kindIs "slice" $value }}
{{- range $index, $item := $value }}
{{- include "rivermark.requireText" (dict "path" (printf "%s[%d]" $path $index) "value" $item) }}
{{- end }}
{{- else if and $isFloat (ge $value 9007199254740992.0) }}
{{- fail (printf "%s is so large that Helm would round it: put it in quotes" $path) }}
{{- else if and (has $key $texts) (or $isFloat (kindIs "bool" $value)) }}
{{- /* Unlike 8.10, this version is still what was typed. So is an int64, which comes only from --set. */}}
{{- if not (and (eq $key "redis-version") (eq (toString $value) "7.2")) }}
{{- include "rivermark.requireText" (dict "path" $path "value" $value) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
