{{/* The settings that all nodes share, as JSON. Each pod's init container adds its own. */}}
{{- define "sojourn.settings" -}}
{{ mergeOverwrite (include "sojourn.defaultSettings" . | fromYaml) (deepCopy .Values.config) | toPrettyJson }}
{{- end }}

{{/* The entries of the nodes' ConfigMap. */}}
{{- define "sojourn.settingsFiles" -}}
settings.json: |
  {{- include "sojourn.settings" . | nindent 2 }}
{{- with .Values.grants }}
grants.toml: {{ print . "\n" (include "sojourn.builtInGrants" $) | toJson }}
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
{{- $release := include "sojourn.release" . | fromJson }}
{{- with ternary "stop" $release.minority $release.isNew }}
replication:
  minority: {{ quote . }}
{{- end }}
api:
  health_listen: 0.0.0.0:7081
  console_password_file: /run/passwords/console-password
  {{- if or (.Values.operations).tls (.Values.operations).tlsSecret }}
  health_tls: true
  {{- end }}
  {{- if (.Values.operations).tlsSecret }}
  health_cert_file: /run/sojourn-operations-tls/tls.crt
  health_key_file: /run/sojourn-operations-tls/tls.key
  {{- end }}
redis:
  listen: 0.0.0.0:6379
  password_file: /run/passwords/redis-password
  tls: {{ .Values.redis.tls }}
  allow_plaintext: {{ not .Values.redis.tls }}
{{- if include "sojourn.httpEnabled" . }}
http:
  listen: 0.0.0.0:7301
  {{- if (.Values.http).tlsSecret }}
  cert_file: /run/sojourn-http-tls/tls.crt
  key_file: /run/sojourn-http-tls/tls.key
  {{- end }}
  {{- with (.Values.http).gateways }}
  gateway: {{ toJson . }}
  {{- end }}
  {{- with (.Values.http).oidcProviders }}
  oidc_provider:
    {{- range $index, $provider := . }}
    {{- $settings := omit $provider "caSecret" }}
    {{- if $provider.caSecret }}
    {{- $_ := set $settings "ca_file" (printf "/run/sojourn-oidc-%d/ca.crt" $index) }}
    {{- end }}
    - {{ toJson $settings }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if or .Values.grants (include "sojourn.generatesApiKeys" .) }}
access:
  {{- if .Values.grants }}
  grants_file: /run/settings/grants.toml
  {{- end }}
  {{- if include "sojourn.generatesApiKeys" . }}
  api_keys_file: /run/sojourn-api-keys/api-keys.toml
  api_keys_are_regional: true
  {{- end }}
{{- end }}
{{- end }}

{{- define "sojourn.builtInGrants" }}
# The chart's hooks, test and backup job need these grants.
[[grant]]
client = "operator"
namespaces = ["*"]
roles = ["app", "watch", "export", "admin", "operate"]

[[grant]]
client = "backup"
namespaces = ["*"]
roles = ["export"]
{{- range (.Values.http).oidcProviders }}

[[grant]]
client = {{ print "oidc." .name | toJson }}
namespaces = [{{ toJson .namespace }}]
roles = ["app"]
{{- end }}
{{ end }}
