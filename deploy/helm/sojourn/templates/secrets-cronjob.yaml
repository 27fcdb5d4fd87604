{{- $name := print (include "sojourn.name" .) "-renew" -}}
# Renews certificates between upgrades.
{{ include "sojourn.secretsRbac" (list . $name dict) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  schedule: {{ quote .Values.tls.renewalSchedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- include "sojourn.secretsJobSpec" (list . $name dict) | nindent 6 }}
