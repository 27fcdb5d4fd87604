# Moves the operator's certificate from the nodes' pods to a separate pod, so that a compromised node does not have it.
# This is a separate component so that `kubectl exec eu-0 -- sojourn status` keeps working in existing overlays.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [operator.yaml]
patches:
  - target: {kind: StatefulSet}
    patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: REGION}
      spec:
        template:
          spec:
            containers:
              - name: sojournd
                env:
                  - {name: SOJOURN_ENDPOINTS, $patch: delete}
                  - {name: SOJOURN_CA, $patch: delete}
                  - {name: SOJOURN_CERT, $patch: delete}
                  - {name: SOJOURN_KEY, $patch: delete}
                volumeMounts:
                  - {mountPath: /run/operator, $patch: delete}
            volumes:
              - {name: operator, $patch: delete}
replacements:
  - source: {kind: StatefulSet, fieldPath: metadata.namespace}
    targets:
      - select: {kind: Deployment}
        fieldPaths: [metadata.namespace]
        options: {create: true}
  - source: {kind: StatefulSet, fieldPath: spec.template.spec.containers.0.image}
    targets:
      - select: {kind: Deployment}
        fieldPaths: [spec.template.spec.containers.0.image]
