# Manifests shared by all regions. See docs/deploy/kustomize.md for what to customize.
# This is a Kustomize component because the value that replaces REGION comes from the overlay that includes it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: sojourn
resources:
  - node.yaml
  - network.yaml
configMapGenerator:
  - name: sojourn
    files: [sojournd.toml]
secretGenerator:
  - name: sojourn-cluster-key
    files: [cluster.key]
images:
  - name: sojourn
    newName: registry.example/sojourn
    newTag: latest
replacements:
  - source: {kind: ConfigMap, name: region, fieldPath: data.region}
    targets:
      - select: {kind: StatefulSet}
        fieldPaths: [metadata.name]
      - select: {kind: Service, labelSelector: app=sojourn}
        fieldPaths: [metadata.name]
      - select: {kind: Service, labelSelector: app=sojourn}
        fieldPaths:
          - metadata.annotations.[external-dns.kubernetes.io/hostname]
          - metadata.annotations.[external-dns.alpha.kubernetes.io/hostname]
        options: {delimiter: ., index: 0}
      - select: {kind: StatefulSet}
        fieldPaths:
          - spec.template.spec.volumes.[name=certificate].csi.volumeAttributes.[csi.cert-manager.io/dns-names]
        options: {delimiter: ., index: 1}
      - select: {kind: StatefulSet}
        fieldPaths:
          - spec.template.spec.volumes.[name=certificate].csi.volumeAttributes.[csi.cert-manager.io/uri-sans]
        options: {delimiter: /, index: 4}
