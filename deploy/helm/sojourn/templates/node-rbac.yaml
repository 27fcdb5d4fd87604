{{- $name := include "sojourn.name" . }}
{{- $statefulSet := include "sojourn.statefulSet" . -}}
# The nodes' service account cannot read any Secret.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $statefulSet }}]
    verbs: [get]
  # Only the volumes of pods that a scale-in can remove. The range is not limited to maxReplicas, because one
  # upgrade can lower that value together with the replica count.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [{{ range untilStep (int .Values.replicationFactor) 100 1 }}data-{{ $statefulSet }}-{{ . }}, {{ end }}]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
{{- if .Values.zone.fromNodeLabel }}
{{- $clusterRole := printf "%s:%s:zone" .Release.Namespace $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $clusterRole }}
  labels:
    {{- include "sojourn.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $clusterRole }}
  labels:
    {{- include "sojourn.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $clusterRole }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
