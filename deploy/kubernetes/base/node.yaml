apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: REGION
spec:
  serviceName: REGION
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: sojourn}
  template:
    metadata:
      labels: {app: sojourn}
    spec:
      # On SIGTERM, a node finishes in-flight requests and replicates its last writes.
      terminationGracePeriodSeconds: 60
      # The Service `sojourn` would otherwise define variables with the CLI's prefix, SOJOURN_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: sojourn}
        # Also spread across hosts, which matters if there is only one zone.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: sojourn}
      containers:
        - name: sojournd
          image: sojourn
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: REGION
              valueFrom:
                configMapKeyRef: {name: region, key: region}
            # Connection settings for the CLI, as in: kubectl exec eu-0 -- sojourn status
            - {name: SOJOURN_ENDPOINTS, value: $(POD_NAME).$(REGION).sojourn.example:7001}
            - {name: SOJOURN_CA, value: /run/operator/ca.crt}
            - {name: SOJOURN_CERT, value: /run/operator/tls.crt}
            - {name: SOJOURN_KEY, value: /run/operator/tls.key}
          ports:
            - {name: grpc, containerPort: 7001}
            - {name: operations, containerPort: 7081}
          # /livez responds once the database is open, which takes longer for a large database.
          startupProbe:
            httpGet: {path: /livez, port: operations}
            periodSeconds: 2
            failureThreshold: 300
          # /livez also succeeds while a node is waiting to join its cluster.
          livenessProbe:
            httpGet: {path: /livez, port: operations}
          # A restarted pod is ready only once its peers can reach it at its new address, and it has caught up.
          # Rollouts and evictions wait for that before they stop the next pod.
          readinessProbe:
            httpGet: {path: "/readyz?wait_for_peers", port: operations}
            periodSeconds: 2
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/sojourn}
            - {name: configuration, mountPath: /etc/sojourn, readOnly: true}
            - {name: cluster-key, mountPath: /run/cluster-key, readOnly: true}
            - {name: certificate, mountPath: /run/certificate, readOnly: true}
            - {name: operator, mountPath: /run/operator, readOnly: true}
      volumes:
        - name: configuration
          configMap: {name: sojourn}
        - name: cluster-key
          secret: {secretName: sojourn-cluster-key}
        - name: certificate
          # The cert-manager CSI driver issues and renews a certificate for each pod.
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              csi.cert-manager.io/issuer-name: sojourn
              csi.cert-manager.io/uri-sans: sojourn://prod/node/REGION/${POD_NAME}
              # The pod's own name, and the names of the Service that clients dial.
              csi.cert-manager.io/dns-names: ${POD_NAME}.REGION.sojourn.example,sojourn,sojourn.${POD_NAMESPACE},sojourn.${POD_NAMESPACE}.svc,sojourn.${POD_NAMESPACE}.svc.cluster.local
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/key-usages: digital signature,server auth,client auth
              # Renew 45 days before expiry, because nodes start to warn at 30 days.
              csi.cert-manager.io/duration: 2160h
              csi.cert-manager.io/renew-before: 1080h
              csi.cert-manager.io/fs-group: "65532"
        - name: operator
          # The client certificate for the CLI.
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              csi.cert-manager.io/issuer-name: sojourn
              csi.cert-manager.io/uri-sans: sojourn://prod/client/operator
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/key-usages: digital signature,client auth
              csi.cert-manager.io/fs-group: "65532"
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
