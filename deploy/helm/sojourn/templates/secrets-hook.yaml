{{- $name := print (include "sojourn.name" .) "-setup" }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
# Creates the Secrets before the pods that mount them. The hook has its own service account, because Helm
# creates the release's other resources only afterward.
{{ include "sojourn.secretsRbac" (list . $name $hook) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "sojourn.secretsJobSpec" (list . $name) | nindent 2 }}
