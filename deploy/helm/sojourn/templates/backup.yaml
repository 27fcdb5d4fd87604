{{- if .Values.backup.enabled }}
{{- $name := print (include "sojourn.name" .) "-backup" -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            {{- include "sojourn.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "sojourn.podDefaults" . | nindent 10 }}
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "sojourn.containerDefaults" . | nindent 14 }}
              resources: {{ toJson .Values.jobResources }}
              # Use a subdirectory, so that `sojourn restore` does not find the file system's lost+found.
              command: [/usr/bin/sojourn, backup, /backups/{{ .Values.region }}]
              args: [--key-file=/run/keys/backup.key, --region={{ .Values.region }}]
              env:
                {{- include "sojourn.cliEnvironment" . | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: client, mountPath: /run/client, readOnly: true}
                - {name: keys, mountPath: /run/keys, readOnly: true}
          volumes:
            - {{ merge (dict "name" "backups") .Values.backup.volume | toJson }}
            - name: client
              secret: {secretName: {{ $name }}}
            - name: keys
              secret:
                secretName: {{ include "sojourn.keysSecret" . | quote }}
                items:
                  - {key: backup.key, path: backup.key}
{{- end }}
