# Serves the HTTP port, 7301, on the Service `sojourn`, with TLS and API keys.
# This is a separate component so that existing overlays open no new port.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
secretGenerator:
  - name: sojourn-http
    namespace: sojourn
    files: [api-keys.toml]
    # Nodes reload the file. With one Secret per version, a rollback would restore revoked keys.
    options: {disableNameSuffixHash: true}
resources: [settings.yaml]
patches:
  - target: {kind: StatefulSet}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: https, containerPort: 7301}}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: http, mountPath: /run/http, readOnly: true}
      - {op: add, path: /spec/template/spec/volumes/-, value: {name: http, secret: {secretName: sojourn-http}}}
  - target: {kind: Service, name: sojourn}
    patch: |-
      - {op: add, path: /spec/ports/-, value: {name: https, port: 7301}}
  - target: {kind: NetworkPolicy}
    # Admit HTTP clients from all namespaces, but not from outside the Kubernetes cluster.
    patch: |-
      - {op: add, path: /spec/ingress/-, value: {from: [{namespaceSelector: {}}], ports: [{port: 7301}]}}
replacements:
  # An index beyond the last line appends the sections to the configuration file.
  - source: {kind: ConfigMap, name: http-settings, fieldPath: data.section}
    targets:
      - select: {kind: ConfigMap, name: sojourn}
        fieldPaths: ["data.[sojournd.toml]"]
        options: {delimiter: "\n", index: 100000}
