{{- if include "sojourn.forwarders" . | fromJson }}
{{- $name := print (include "sojourn.name" .) "-forwarders" }}
{{- $selector := include "sojourn.forwarderSelectorLabels" . | fromYaml | toJson -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
    app.kubernetes.io/component: forwarder
spec:
  clusterIP: None
  # The alerts must also see a forwarder that cannot start.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: metrics, port: 7082, appProtocol: http}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ $selector }}
  policyTypes: [Ingress]
  {{- /* An empty `from` would admit every source. */}}
  {{- with .Values.networkPolicy.operationsFrom }}
  ingress:
    - ports:
        - {port: 7082}
      from: {{ toJson . }}
  {{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge dict .Values.serviceMonitor.labels (include "sojourn.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{ $selector }}
  endpoints:
    - port: metrics
      relabelings:
        # The rules in deploy/prometheus/rules.yml expect this job name.
        - {targetLabel: job, replacement: sojourn-forward}
        # The default is the pod's address, which changes.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_name], separator: /}
{{- end }}
{{- end }}
