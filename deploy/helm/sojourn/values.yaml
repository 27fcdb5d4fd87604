# docs/reference/helm-values.md describes every value, and docs/deploy/kubernetes.md shows how to use them.

image:
  # Required: there is no public image. Build one and push it to a registry that your nodes can reach.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# These four cannot be changed after the first install.
clusterId: sojourn
region: main
replicationFactor: 3
fullnameOverride: ""

replicas: 3
# The number of pods that have a certificate, and the autoscaler's upper limit.
maxReplicas: 12
# How long a pod may take to hand over its data when you lower the replica count.
drainTimeoutSeconds: 900

# In the first region: the regions to create a join Secret for.
otherRegions: []
# In every other region: the join Secret, and host:port addresses of existing nodes.
join:
  secret: ""
  seeds: []

# The applications that get a Secret with their credentials, such as {name: shop, namespace: shop}.
clients: []

redis:
  # Disable only in a service mesh or a private network. Clients still need the password.
  tls: true

service:
  type: ClusterIP
  annotations: {}

dns:
  clusterDomain: cluster.local
  # Nodes advertise POD.DOMAIN. Set it if regions are in different Kubernetes clusters. Default: cluster DNS.
  domain: ""
  # Have ExternalDNS publish the names in `domain`.
  externalDns: false

tls:
  days: 90
  # Change this text to reissue all node and client certificates.
  renewalId: ""
  renewalSchedule: "17 3 * * *"
  # Further DNS names or IP addresses that clients dial.
  extraNames: []
  existingCaSecret: ""
  certManager:
    enabled: false
    issuerRef: {}

keys:
  existingSecret: ""
passwords:
  existingSecret: ""

zone:
  # Reading a node label needs a ClusterRole.
  fromNodeLabel: true
  label: topology.kubernetes.io/zone

# Node settings with the structure of sojournd.toml, such as {telemetry: {log_format: json}}.
config: {}
# The text of a grants file. If empty, every client has full access.
grants: ""

persistence:
  size: 10Gi
  # Default: the Kubernetes cluster's default storage class.
  storageClass: ""

resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}
# For the init container, the jobs and the test.
jobResources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 512Mi}

podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
extraVolumes: []
extraVolumeMounts: []
# Only pods with this ordinal or a higher one are upgraded.
updatePartition: 0

podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may use the Redis port, in addition to this namespace and those in `clients`.
  redisFrom: []
  # NetworkPolicy peers that may use the operations port.
  operationsFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

backup:
  enabled: false
  schedule: "47 2 * * *"
  # Any volume source, such as {persistentVolumeClaim: {claimName: backups}}.
  volume: {}

# Requires the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}

# Requires KEDA and serviceMonitor. `replicas` is then the minimum.
autoscaling:
  enabled: false
  prometheusAddress: http://prometheus-operated.monitoring:9090
  cpuUtilization: 0.6
  cacheUtilization: 0.8
