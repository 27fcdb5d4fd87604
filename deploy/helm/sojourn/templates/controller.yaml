{{- if include "sojourn.hasController" . }}
{{- $name := print (include "sojourn.name" .) "-controller" }}
{{- $labels := dict "app.kubernetes.io/name" "sojourn" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "controller" -}}
# This account has no role. The controller checks each pod's token by using that token.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
---
# Gives each node only its own certificate, and uses the operator's certificate on behalf of other pods.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  # A new pod of a node cannot start without one of these.
  replicas: 2
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      {{- include "sojourn.podDefaults" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list .Values.zone.label "kubernetes.io/hostname" | uniq }}
        - {topologyKey: {{ quote . }}, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ toJson $labels }}}}
        {{- end }}
      containers:
        - name: controller
          {{- include "sojourn.containerDefaults" . | nindent 10 }}
          command: [/usr/bin/sojourn, kubernetes, controller, {{ include "sojourn.name" . | quote }}]
          args:
            - --region={{ .Values.region }}
            - --tls=/run/tls
            - --certificates=/run/certificates
            {{- range include "sojourn.forwarders" . | fromJson }}
            - --forwarder={{ .fullname }}-0={{ .client }}:{{ .namespace }}
            {{- end }}
          env:
            {{- include "sojourn.cliEnvironment" . | nindent 12 }}
          ports:
            - {name: https, containerPort: 7443}
          readinessProbe:
            tcpSocket: {port: https}
            periodSeconds: 2
          resources: {{ toJson .Values.jobResources }}
          volumeMounts:
            - {name: tls, mountPath: /run/tls, readOnly: true}
            - {name: certificates, mountPath: /run/certificates, readOnly: true}
            - {name: operator, mountPath: /run/client, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: {{ $name }}}
        - name: certificates
          {{- include "sojourn.nodeCertificates" (list . .Values.maxReplicas) | nindent 10 }}
        - name: operator
          secret: {secretName: {{ include "sojourn.name" . }}-operator}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  selector: {{ toJson $labels }}
  ports:
    - {name: https, port: 7443, appProtocol: tcp}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "sojourn.metadata" (list . $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ toJson $labels }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 7443}
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: sojourn}
{{- end }}
{{- end }}
