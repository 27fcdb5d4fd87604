{{- if (.Values.restore).id }}
{{- $release := include "sojourn.release" . | fromJson }}
{{- $spec := include "sojourn.restoreJobSpec" . }}
{{- /* `kubectl apply` cannot change a Job, so a rendered one needs a new name for each spec. */}}
{{- $identity := list (include "sojourn.text" .Values.restore.id) (ternary $spec (.Values.restore.from | default "") $release.isRendered) }}
{{- $name := printf "%s-restore-%s" (include "sojourn.name" .) (toJson $identity | sha256sum | trunc 8) }}
{{- /* The completed Job records the restore, unless an uninstalled release has left it behind. */}}
{{- $completedAt := lookup "batch/v1" "Job" .Release.Namespace $name | dig "status" "completionTime" "" }}
{{- if not (and $release.createdAt (gt $completedAt $release.createdAt)) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
    app.kubernetes.io/component: restore
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}

{{- define "sojourn.restoreJobSpec" -}}
backoffLimit: 1
template:
  metadata:
    labels:
      {{- include "sojourn.labels" . | nindent 6 }}
      app.kubernetes.io/component: restore
  spec:
    {{- include "sojourn.backupPod" (list . "operator") | nindent 4 }}
    initContainers:
      - name: wait
        {{- include "sojourn.backupContainer" . | nindent 8 }}
        command: [/usr/bin/sojourn, kubernetes, wait]
        args: [--region={{ .Values.region }}, --nodes={{ min .Values.replicas .Values.replicationFactor }}]
    containers:
      - name: restore
        {{- include "sojourn.backupContainer" . | nindent 8 }}
        command: [/usr/bin/sojourn, restore, {{ printf "%s/%s" (include "sojourn.backupLocation" .) (.Values.restore.from | default .Values.region) | quote }}]
        args: [--key-file=/run/keys/backup.key, --region={{ .Values.region }}]
{{- end }}
