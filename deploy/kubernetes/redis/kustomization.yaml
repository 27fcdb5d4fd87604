# Serves Redis clients on port 6379 of the Service `sojourn`, with TLS and a password.
# This is a separate component so that overlays without a password file keep working.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
secretGenerator:
  - name: sojourn-redis
    namespace: sojourn
    files: [redis-password]
resources: [settings.yaml]
patches:
  - target: {kind: StatefulSet}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: redis, containerPort: 6379}}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: redis, mountPath: /run/redis, readOnly: true}
      - {op: add, path: /spec/template/spec/volumes/-, value: {name: redis, secret: {secretName: sojourn-redis}}}
  - target: {kind: Service, name: sojourn}
    patch: |-
      - {op: add, path: /spec/ports/-, value: {name: redis, port: 6379}}
  - target: {kind: NetworkPolicy}
    # Admit Redis clients from all namespaces, but not from outside the Kubernetes cluster.
    patch: |-
      - {op: add, path: /spec/ingress/-, value: {from: [{namespaceSelector: {}}], ports: [{port: 6379}]}}
replacements:
  # An index beyond the last line appends the section to the configuration file.
  - source: {kind: ConfigMap, name: redis-settings, fieldPath: data.section}
    targets:
      - select: {kind: ConfigMap, name: sojourn}
        fieldPaths: ["data.[sojournd.toml]"]
        options: {delimiter: "\n", index: 100000}
