# An example application that meets the `restricted` Pod Security Standard. It mounts a copy of the Secret that
# client.yaml issues at /run/certificate, so its namespace needs neither an issuer nor the CA's private key.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 2
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: shop
          image: registry.example/shop
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certificate, mountPath: /run/certificate, readOnly: true}
      volumes:
        - name: certificate
          secret: {secretName: sojourn-client-shop}
