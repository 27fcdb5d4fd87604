apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "sojourn.metadata" (list . (include "sojourn.name" .)) | nindent 2 }}
data:
  settings.json: |
    {{- include "sojourn.settings" . | nindent 4 }}
  {{- with .Values.grants }}
  grants.toml: {{ print . "\n" (include "sojourn.builtInGrants" $) | toJson }}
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
{{ end }}
