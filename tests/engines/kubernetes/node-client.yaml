# A pod in which the tests run the Node.js package, configured as docs/deploy/kubernetes.md describes.
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: client
      image: test.invalid/express:1
      command: [/usr/bin/node, --eval, "setInterval(() => {}, 1000000)"]
      workingDir: /app
      env:
        - {name: NODE_EXTRA_CA_CERTS, value: /run/sojourn/ca.crt}
        - name: SOJOURN_URL
          valueFrom:
            secretKeyRef: {name: sojourn-client-shop, key: http-url}
        - name: SOJOURN_API_KEY
          valueFrom:
            secretKeyRef: {name: sojourn-client-shop, key: api-key}
      resources:
        requests: {cpu: 300m}
      volumeMounts:
        - {name: sojourn, mountPath: /run/sojourn, readOnly: true}
  volumes:
    - name: sojourn
      secret: {secretName: sojourn-client-shop}
