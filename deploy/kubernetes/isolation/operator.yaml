# Runs the CLI, as in: kubectl exec deployment/sojourn-operator -- sojourn status
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sojourn-operator
spec:
  selector:
    matchLabels: {app: sojourn-operator}
  template:
    metadata:
      labels: {app: sojourn-operator}
    spec:
      automountServiceAccountToken: false
      # The Service `sojourn` would otherwise define variables with the CLI's prefix, SOJOURN_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: sojourn
          image: sojourn
          command: [/usr/bin/sojourn, kubernetes, idle]
          env:
            - {name: SOJOURN_ENDPOINTS, value: "sojourn:7001"}
            - {name: SOJOURN_CA, value: /run/operator/ca.crt}
            - {name: SOJOURN_CERT, value: /run/operator/tls.crt}
            - {name: SOJOURN_KEY, value: /run/operator/tls.key}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: operator, mountPath: /run/operator, readOnly: true}
      volumes:
        - name: operator
          csi:
            driver: csi.cert-manager.io
            readOnly: true
            volumeAttributes:
              csi.cert-manager.io/issuer-name: sojourn
              csi.cert-manager.io/uri-sans: sojourn://prod/client/operator
              csi.cert-manager.io/key-algorithm: ECDSA
              csi.cert-manager.io/key-usages: digital signature,client auth
              csi.cert-manager.io/fs-group: "65532"
