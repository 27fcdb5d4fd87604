{{/* "true" if the chart configures the HTTP port, and otherwise empty. */}}
{{- define "sojourn.httpEnabled" -}}
{{- $http := .Values.http | default dict }}
{{- $release := include "sojourn.release" . | fromJson }}
{{- if kindIs "bool" $http.enabled }}
{{- if $http.enabled }}true{{ end }}
{{- else if or $release.isNew $release.hasHttp $http.gateways $http.oidcProviders $http.tlsSecret }}true{{ end }}
{{- end }}

{{/* The HTTP port that other pods can reach, or empty. It follows the final settings, so that it covers `config`. */}}
{{- define "sojourn.httpPort" -}}
{{- $listen := include "sojourn.settings" . | fromJson | dig "http" "listen" "" | toString }}
{{- if not (regexMatch `^(127\.|localhost:|\[::1\]:)` $listen) }}{{ regexFind "[0-9]+$" $listen }}{{ end }}
{{- end }}

{{- define "sojourn.httpAddress" -}}
{{ include "sojourn.serviceHost" . }}:{{ include "sojourn.settings" . | fromJson | dig "http" "listen" "" | toString | regexFind "[0-9]+$" }}
{{- end }}

{{/* "true" if the chart generates the API keys, and otherwise empty. */}}
{{- define "sojourn.generatesApiKeys" -}}
{{ if not (hasKey (.Values.config.access | default dict) "api_keys_file") }}{{ include "sojourn.httpEnabled" . }}{{ end }}
{{- end }}

{{/* "http" or "https". */}}
{{- define "sojourn.operationsScheme" -}}
{{- $api := (include "sojourn.settings" . | fromJson).api }}
{{- if or $api.health_tls $api.health_cert_file }}https{{ else }}http{{ end }}
{{- end }}
