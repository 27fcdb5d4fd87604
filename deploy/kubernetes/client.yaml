# Issues a client certificate in Sojourn's own namespace, so that the CA's private key stays there.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: sojourn-client-shop
spec:
  secretName: sojourn-client-shop
  issuerRef: {name: sojourn}
  uris: ["sojourn://prod/client/shop"]
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA}
