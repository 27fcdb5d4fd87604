{{- if .Values.autoscaling.enabled }}
{{- $name := include "sojourn.name" . }}
{{- $nodes := printf "{namespace=%q, service=\"%s-nodes\"}" .Release.Namespace $name -}}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ include "sojourn.statefulSet" . }}}
  minReplicaCount: {{ int .Values.replicas }}
  maxReplicaCount: {{ int .Values.maxReplicas }}
  advanced:
    horizontalPodAutoscalerConfig:
      # Change one node at a time, and only under a sustained trend, because each change moves data.
      behavior:
        scaleUp:
          stabilizationWindowSeconds: 300
          policies:
            - {type: Pods, value: 1, periodSeconds: 300}
        scaleDown:
          stabilizationWindowSeconds: 1800
          policies:
            - {type: Pods, value: 1, periodSeconds: 1800}
  # Each trigger requests (sum over all nodes / threshold) nodes. The higher result is used.
  triggers:
    - type: prometheus
      metadata:
        serverAddress: {{ quote .Values.autoscaling.prometheusAddress }}
        query: {{ printf "sum(rate(sojourn_cpu_seconds_total%s[5m]) / sojourn_cores)" $nodes | quote }}
        threshold: {{ quote .Values.autoscaling.cpuUtilization }}
        # Missing metrics must not look like an idle region.
        ignoreNullValues: "false"
    - type: prometheus
      metadata:
        serverAddress: {{ quote .Values.autoscaling.prometheusAddress }}
        query: {{ printf "sum(sojourn_cache_bytes%s / sojourn_cache_limit_bytes)" $nodes | quote }}
        threshold: {{ quote .Values.autoscaling.cacheUtilization }}
        ignoreNullValues: "false"
{{- end }}
