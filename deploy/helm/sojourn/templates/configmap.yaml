apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "sojourn.metadata" (list . (include "sojourn.name" .)) | nindent 2 }}
  {{- if include "sojourn.httpEnabled" . }}
  # Later upgrades read this to keep the port open.
  annotations: {sojourn/http: "true"}
  {{- end }}
data:
  {{- include "sojourn.settingsFiles" . | nindent 2 }}
