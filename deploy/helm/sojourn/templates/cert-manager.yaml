{{- if .Values.tls.certManager.enabled }}
{{- $name := include "sojourn.name" . }}
{{- $names := include "sojourn.certificateNames" . | fromYaml }}
{{- $certificates := list }}
{{- range until (int .Values.maxReplicas) }}
{{- $pod := printf "%s-%d" (include "sojourn.statefulSet" $) . }}
{{- $hosts := list }}
{{- range $names.podDomains }}
{{- $hosts = append $hosts (print $pod "." .) }}
{{- end }}
{{- $certificates = append $certificates (dict "secret" (print $pod "-tls") "identity" (printf "node/%s/%s" $.Values.region $pod) "hosts" (concat $hosts $names.hosts)) }}
{{- end }}
{{- range list "operator" "backup" }}
{{- $certificates = append $certificates (dict "secret" (print $name "-" .) "identity" (print "client/" .)) }}
{{- end }}
{{- if include "sojourn.hasController" . }}
{{- $certificates = append $certificates (dict "secret" (print $name "-controller") "hosts" (list (include "sojourn.controllerHost" .))) }}
{{- end }}
{{- range (include "sojourn.clients" . | fromYaml).clients }}
{{- $certificates = append $certificates (dict "secret" (print .secretName "-tls") "identity" (print "client/" .name) "namespace" .namespace) }}
{{- end }}
{{- range include "sojourn.forwarders" . | fromJson }}
{{- $certificates = append $certificates (dict "secret" .fullname "identity" (print "client/" .client)) }}
{{- end }}
{{- range $certificates }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ quote .secret }}
  namespace: {{ .namespace | default $.Release.Namespace | quote }}
  labels:
    {{- include "sojourn.labels" $ | nindent 4 }}
spec:
  secretName: {{ quote .secret }}
  issuerRef: {{ toJson $.Values.tls.certManager.issuerRef }}
  duration: {{ mul $.Values.tls.days 24 }}h
  renewBefore: {{ mul $.Values.tls.days 12 }}h
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  {{- with .identity }}
  uris: ["sojourn://{{ $.Values.clusterId }}/{{ . }}"]
  {{- end }}
  usages: [digital signature{{ if .identity }}, client auth{{ end }}{{ if .hosts }}, server auth{{ end }}]
  {{- $dnsNames := list }}
  {{- $addresses := list }}
  {{- range .hosts }}
  {{- if regexMatch "^[0-9.]+$|:" . }}
  {{- $addresses = append $addresses . }}
  {{- else }}
  {{- $dnsNames = append $dnsNames . }}
  {{- end }}
  {{- end }}
  {{- with $dnsNames }}
  dnsNames: {{ toJson . }}
  {{- end }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}
