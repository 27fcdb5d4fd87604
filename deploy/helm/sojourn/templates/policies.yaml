{{- $name := include "sojourn.name" . }}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  # Keep a majority of each partition's replicas available.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "sojourn.nodeSelectorLabels" . | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- $namespaces := list .Release.Namespace }}
{{- range (include "sojourn.clients" . | fromYaml).clients }}
{{- $namespaces = append $namespaces .namespace }}
{{- end }}
{{- $isListed := dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" (uniq $namespaces) }}
{{- $applications := dict "namespaceSelector" (dict "matchExpressions" (list $isListed)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "sojourn.nodeSelectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The gRPC port accepts connections from any source, because mTLS authenticates them.
    - ports:
        - {port: 7001}
    - ports:
        - {port: 6379}
      from: {{ prepend (.Values.networkPolicy.redisFrom | default list) $applications | toJson }}
    {{- with include "sojourn.httpPort" . }}
    - ports:
        - {port: {{ . }}}
      from: {{ prepend ($.Values.networkPolicy.httpFrom | default list) $applications | toJson }}
    {{- end }}
    {{- /* An empty `from` would admit every source. Kubelet probes come from the host and need no rule. */}}
    {{- with .Values.networkPolicy.operationsFrom }}
    - ports:
        - {port: 7081}
      from: {{ toJson . }}
    {{- end }}
{{- end }}
