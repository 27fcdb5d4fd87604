{{/*
The enabled forwarders by name, as JSON. Each also has:

  fullname   The name of its StatefulSet, and of the Secret with its certificate.
  client     Its client name. Grants replicate to all regions, so it includes the region.
  hasCursor  Whether it needs a volume. PostgreSQL stores the cursor in the database.
*/}}
{{- define "sojourn.forwarders" -}}
{{- $forwarders := dict }}
{{- range $name, $given := .Values.forwarders }}
{{- if and $given (dig "enabled" true $given) }}
{{- $_ := set $forwarders $name (merge (dict
  "fullname" (printf "%s-forward-%s" (include "sojourn.name" $) $name)
  "client" (printf "forward.%s.%s" $.Values.region $name)
  "hasCursor" (not (hasPrefix "postgres" $given.to))
) $given) }}
{{- end }}
{{- end }}
{{- toJson $forwarders }}
{{- end }}

{{/* These omit sojourn/installation, by which `sojourn kubernetes secrets` recognizes the nodes' data volumes. */}}
{{- define "sojourn.forwarderSelectorLabels" -}}
app.kubernetes.io/name: sojourn
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: forwarder
{{- end }}

{{/* The files that a forwarder reads from the user's Secrets, by flag, as YAML. Takes the forwarder. */}}
{{- define "sojourn.forwarderFiles" -}}
{{- with .signingSecret }}
secret-file: {secret: {{ quote . }}, key: secret}
{{- end }}
{{- with .passwordSecret }}
password-file: {secret: {{ quote . }}, key: password}
{{- end }}
{{- with .caSecret }}
destination-ca-file: {secret: {{ quote . }}, key: ca.crt}
{{- end }}
{{- end }}
