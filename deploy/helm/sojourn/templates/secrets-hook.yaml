{{- $name := print (include "sojourn.name" .) "-setup" }}
{{- $hook := include "sojourn.setupHook" . | fromYaml -}}
# Validates the new settings, and creates the Secrets before the pods that mount them. The hook has its own service
# account and ConfigMap, because Helm changes the release's other resources only afterward.
{{ include "sojourn.secretsRbac" (list . $name $hook) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
    {{- toYaml $hook.labels | nindent 4 }}
  annotations: {{ toJson $hook.annotations }}
data:
  {{- include "sojourn.settingsFiles" . | nindent 2 }}
---
{{ include "sojourn.setupJob" (list . "setup" (dict "helm.sh/hook-weight" "1")) }}
  {{- include "sojourn.secretsJobSpec" (list . $name $hook) | nindent 2 }}
