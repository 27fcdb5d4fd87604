{{/* The settings that all nodes share, as JSON. Each pod's init container adds its own. */}}
{{- define "sojourn.settings" -}}
{{ mergeOverwrite (include "sojourn.defaultSettings" . | fromYaml) (deepCopy .Values.config) | toPrettyJson }}
{{- end }}

{{/*
"stop" for a new release, and the current value for an existing one. Without access to the Kubernetes API, as in
`helm template`, every release looks new, so the setting is omitted. Only then does listing return nothing at all.
*/}}
{{- define "sojourn.minority" -}}
{{- $current := lookup "v1" "ConfigMap" .Release.Namespace (include "sojourn.name" .) }}
{{- if $current }}
{{- dig "data" "settings.json" "{}" $current | fromJson | dig "replication" "minority" "" }}
{{- else if .Release.IsInstall }}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}stop{{ end }}
{{- end }}
{{- end }}

{{- define "sojourn.defaultSettings" -}}
node:
  cluster_id: {{ quote .Values.clusterId }}
  region: {{ quote .Values.region }}
  listen: 0.0.0.0:7001
  advertise: "{name}.{{ include "sojourn.podDomain" . }}:7001"
  seeds: {{ concat .Values.join.seeds (include "sojourn.seeds" . | splitList ",") | uniq | toJson }}
  {{- if not .Values.join.seeds }}
  founder: {{ include "sojourn.statefulSet" . }}-0
  {{- end }}
keys:
  cluster_key_file: /run/keys/cluster.key
  disk_key_file: /run/keys/disk.key
  id_key_file: /run/keys/id.key
membership:
  replicas_per_region: {{ int .Values.replicationFactor }}
  {{- /* A node that timed out while waiting for its seeds would spend minutes in restart backoff. */}}
  join_timeout_ms: 24h
{{- with include "sojourn.minority" . }}
replication:
  minority: {{ quote . }}
{{- end }}
api:
  health_listen: 0.0.0.0:7081
  console_password_file: /run/passwords/console-password
redis:
  listen: 0.0.0.0:6379
  password_file: /run/passwords/redis-password
  tls: {{ .Values.redis.tls }}
  allow_plaintext: {{ not .Values.redis.tls }}
{{- if .Values.grants }}
access:
  grants_file: /run/settings/grants.toml
{{- end }}
{{- end }}
