apiVersion: v1
kind: Service
metadata:
  name: REGION
  labels: {app: sojourn}
  annotations:
    # ExternalDNS gives each pod a DNS name that resolves in all regions, such as eu-0.eu.sojourn.example.
    external-dns.kubernetes.io/hostname: REGION.sojourn.example
    external-dns.kubernetes.io/ttl: "30"
    # The same annotations for ExternalDNS versions before 0.22.
    external-dns.alpha.kubernetes.io/hostname: REGION.sojourn.example
    external-dns.alpha.kubernetes.io/ttl: "30"
spec:
  clusterIP: None
  # Starting nodes must be able to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: sojourn}
  ports:
    - {name: grpc, port: 7001}
    - {name: operations, port: 7081}
---
# Applications connect to this Service, which sends them to a ready node.
apiVersion: v1
kind: Service
metadata:
  name: sojourn
spec:
  selector: {app: sojourn}
  ports:
    - {name: grpc, port: 7001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sojourn
spec:
  # Keep a majority of the region's replicas available, so that LOCAL_QUORUM writes still succeed.
  maxUnavailable: 1
  selector:
    matchLabels: {app: sojourn}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sojourn
spec:
  podSelector:
    matchLabels: {app: sojourn}
  policyTypes: [Ingress]
  ingress:
    # The gRPC port accepts connections from any source, because mTLS authenticates them.
    - ports:
        - {port: 7001}
    # Allow Prometheus to reach the operations port. Kubelet probes come from the host and need no rule.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: 7081}
