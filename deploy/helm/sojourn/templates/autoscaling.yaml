{{- if .Values.autoscaling.enabled }}
{{- $name := include "sojourn.name" . }}
{{- /* `helm upgrade --reuse-values` lacks the defaults of values that are newer than the installed chart. */}}
{{- $defaults := dict "queueDelaySeconds" 0.05 "metricsWindowSeconds" 300 "scaleOutSeconds" 300 "scaleInSeconds" 1800 }}
{{- $values := merge dict .Values.autoscaling $defaults }}
{{- $nodes := printf "{namespace=%q, service=\"%s-nodes\"}" .Release.Namespace $name }}
{{- $samples := printf "%s[%ds]" $nodes (int $values.metricsWindowSeconds) }}
{{- /* A node reports at least one core, so it could never reach the target under a lower CPU limit. */}}
{{- $cores := "sojourn_cores" }}
{{- with ((.Values.resources).limits).cpu }}
{{- $cores = printf "clamp_max(sojourn_cores, %s)" (toString . | replace "m" " / 1000") }}
{{- end -}}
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
        {{- range $direction, $seconds := dict "scaleUp" $values.scaleOutSeconds "scaleDown" $values.scaleInSeconds }}
        {{ $direction }}:
          stabilizationWindowSeconds: {{ int $seconds }}
          policies:
            {{- /* Kubernetes rejects a longer period. */}}
            - {type: Pods, value: 1, periodSeconds: {{ min $seconds 1800 }}}
        {{- end }}
  # Each trigger requests (sum over all nodes / threshold) nodes. The higher result is used.
  triggers:
    - type: prometheus
      name: cpu
      metadata:
        serverAddress: {{ quote $values.prometheusAddress }}
        query: {{ printf "sum(rate(sojourn_cpu_seconds_total%s) / %s)" $samples $cores | quote }}
        threshold: {{ quote $values.cpuUtilization }}
        # Missing metrics must not look like an idle region.
        ignoreNullValues: "false"
    - type: prometheus
      name: queue-delay
      metadata:
        serverAddress: {{ quote $values.prometheusAddress }}
        # The median ignores brief stalls, which would dominate an average.
        query: {{ printf "sum(quantile_over_time(0.5, sojourn_admission_delay_seconds%s))" $samples | quote }}
        threshold: {{ quote $values.queueDelaySeconds }}
        ignoreNullValues: "false"
{{- end }}
