# The sections that this component appends to base/sojournd.toml. Add [[http.gateway]] and [[http.oidc_provider]]
# entries at the end.
apiVersion: v1
kind: ConfigMap
metadata:
  name: http-settings
  annotations: {config.kubernetes.io/local-config: "true"}
data:
  section: |
    [access]
    api_keys_file = "/run/http/api-keys.toml"

    [http]
    listen = "0.0.0.0:7301"
