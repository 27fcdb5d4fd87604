# Issues all certificates. Apply it only in Sojourn's namespace, and use the same CA in all regions.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: sojourn
spec:
  ca: {secretName: sojourn-authority}
