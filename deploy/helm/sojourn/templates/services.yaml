{{- $name := include "sojourn.name" . -}}
# Applications connect to this Service, which sends them to a ready node.
apiVersion: v1
kind: Service
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "sojourn.nodeSelectorLabels" . | nindent 4 }}
  ports:
    # A service mesh would infer a plaintext protocol from the port names.
    - {name: redis, port: 6379, appProtocol: tcp}
    - {name: grpc, port: 7001, appProtocol: tcp}
    {{- with include "sojourn.httpPort" . }}
    - {name: https, port: {{ . }}, appProtocol: https}
    {{- end }}
---
# This Service gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  {{- include "sojourn.metadata" (list . (print $name "-nodes")) | nindent 2 }}
    app.kubernetes.io/component: node
  {{- if .Values.dns.externalDns }}
  annotations:
    {{- /* ExternalDNS versions before 0.22 use the second prefix. */}}
    {{- range list "external-dns.kubernetes.io" "external-dns.alpha.kubernetes.io" }}
    {{ . }}/hostname: {{ quote $.Values.dns.domain }}
    {{ . }}/ttl: "30"
    {{- end }}
  {{- end }}
spec:
  clusterIP: None
  # Nodes must reach each other before they are ready, and while a terminating pod hands over its data.
  publishNotReadyAddresses: true
  selector:
    {{- include "sojourn.nodeSelectorLabels" . | nindent 4 }}
  ports:
    - {name: redis, port: 6379, appProtocol: tcp}
    - {name: grpc, port: 7001, appProtocol: tcp}
    - {name: operations, port: 7081, appProtocol: {{ include "sojourn.operationsScheme" . }}}
    {{- with include "sojourn.httpPort" . }}
    - {name: https, port: {{ . }}, appProtocol: https}
    {{- end }}
