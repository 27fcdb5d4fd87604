# examples/express, configured as docs/deploy/kubernetes.md describes.
apiVersion: v1
kind: Pod
metadata: {name: shop}
spec:
  terminationGracePeriodSeconds: 0
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: shop
      image: test.invalid/express:1
      env:
        - {name: PORT, value: "8080"}
        - {name: LISTEN_ADDRESS, value: 0.0.0.0}
        - {name: NODE_EXTRA_CA_CERTS, value: /run/sojourn/ca.crt}
        - name: REDIS_URL
          valueFrom:
            secretKeyRef: {name: sojourn-client-shop, key: redis-url}
      resources:
        requests: {cpu: 300m}
      readinessProbe:
        tcpSocket: {port: 8080}
        periodSeconds: 1
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: sojourn, mountPath: /run/sojourn, readOnly: true}
  volumes:
    - name: sojourn
      secret: {secretName: sojourn-client-shop}
