apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: sojourn
  namespace: sojourn
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: REGION}
  # Must be at least the replication factor (membership.replicas_per_region).
  minReplicaCount: 3
  maxReplicaCount: 12
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Add one node at a time, and only under sustained load: a new node must first copy its data.
        scaleUp:
          stabilizationWindowSeconds: 300
          policies:
            - {type: Pods, value: 1, periodSeconds: 300}
        # A node must leave the Sojourn cluster before its pod is deleted. Use ../scale-in, which does both.
        scaleDown:
          selectPolicy: Disabled
  # Each trigger requests (sum over all nodes / threshold) nodes. The higher result is used.
  triggers:
    # CPU utilization, as a fraction of each node's cores.
    - type: prometheus
      metadata:
        serverAddress: http://prometheus-operated.monitoring:9090
        query: sum(rate(sojourn_cpu_seconds_total{service="REGION"}[5m]) / sojourn_cores)
        threshold: "0.6"
    # Queue delay in seconds. The median ignores brief stalls, which would dominate an average.
    - type: prometheus
      metadata:
        serverAddress: http://prometheus-operated.monitoring:9090
        query: sum(quantile_over_time(0.5, sojourn_admission_delay_seconds{service="REGION"}[5m]))
        threshold: "0.05"
