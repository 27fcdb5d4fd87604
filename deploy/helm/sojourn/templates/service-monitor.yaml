{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "sojourn.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge dict .Values.serviceMonitor.labels (include "sojourn.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: sojourn
      app.kubernetes.io/instance: {{ quote .Release.Name }}
      app.kubernetes.io/component: node
  # The rules in deploy/prometheus/rules.yml expect the job name `sojourn`.
  jobLabel: app.kubernetes.io/name
  endpoints:
    - port: operations
      {{- if eq (include "sojourn.operationsScheme" .) "https" }}
      scheme: https
      {{- with .Values.serviceMonitor.tlsConfig }}
      tlsConfig: {{ toJson . }}
      {{- else }}
      tlsConfig:
        # Prometheus dials pod IP addresses, which are not in the certificates.
        serverName: {{ include "sojourn.serviceHost" . }}
        ca:
          secret:
            name: {{ (.Values.operations).tlsSecret | default (print (include "sojourn.name" .) "-operator") | quote }}
            key: ca.crt
      {{- end }}
      {{- end }}
{{- end }}
