{{/* "true" or empty. With `auto`, returning to the earlier tag also removes the controller, so a rollback works. */}}
{{- define "sojourn.hasController" -}}
{{- $release := include "sojourn.release" . | fromJson }}
{{- if kindIs "bool" .Values.isolateSecrets }}
{{- if .Values.isolateSecrets }}true{{ end }}
{{- else if and (not $release.isRendered) (ne (include "sojourn.imageTag" .) $release.tagWithoutController) }}true
{{- end }}
{{- end }}

{{- define "sojourn.controllerHost" -}}
{{ include "sojourn.name" . }}-controller.{{ .Release.Namespace }}.svc.{{ .Values.dns.clusterDomain }}
{{- end }}

{{/* Connects a pod to the controller. Its CA certificate must be mounted at /run/client. */}}
{{- define "sojourn.controllerEnvironment" -}}
- {name: SOJOURN_CONTROLLER, value: "{{ include "sojourn.controllerHost" . }}:7443"}
- {name: SOJOURN_CONTROLLER_CA, value: /run/client/ca.crt}
{{- end }}

{{/* The fields of a node's containers that fetch its certificate. */}}
{{- define "sojourn.certificateContainer" -}}
{{ include "sojourn.containerDefaults" . }}
command: [/usr/bin/sojourn, kubernetes, fetch-certificate, /run/certificates]
env:
  - name: SOJOURN_POD
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  {{- include "sojourn.controllerEnvironment" . | nindent 2 }}
resources: {{ toJson .Values.jobResources }}
volumeMounts:
  - {name: certificates, mountPath: /run/certificates}
  - {name: sojourn-client, mountPath: /run/client, readOnly: true}
{{- end }}

{{/* Where `kubectl exec` finds the operator's certificate. */}}
{{- define "sojourn.execTarget" -}}
{{- if include "sojourn.hasController" . -}}
deployment/{{ include "sojourn.name" . }}-controller
{{- else -}}
{{ include "sojourn.statefulSet" . }}-0 -c sojournd
{{- end }}
{{- end }}
