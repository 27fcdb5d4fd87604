# The section that this component appends to base/sojournd.toml.
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-settings
  annotations: {config.kubernetes.io/local-config: "true"}
data:
  section: |
    [redis]
    listen = "0.0.0.0:6379"
    tls = true
    password_file = "/run/redis/redis-password"
