{{- /* Checks the combinations of values that values.schema.json cannot express. */}}
{{- if not .Values.image.repository }}
{{- fail "set image.repository: there is no public Sojourn image, so build one and push it to your registry (see docs/deploy/kubernetes.md)" }}
{{- end }}
{{- if or (gt (len (include "sojourn.name" .)) 40) (gt (len (include "sojourn.statefulSet" .)) 52) }}
{{- fail "the release name is too long for Kubernetes: set fullnameOverride to at most 40 characters, and at most 51 together with the region" }}
{{- end }}
{{- if gt (int .Values.replicas) (int .Values.maxReplicas) }}
{{- fail "replicas must not exceed maxReplicas" }}
{{- end }}
{{- if and .Values.join.secret (not .Values.join.seeds) }}
{{- fail "join.secret needs join.seeds: without them, this region would bootstrap a second cluster" }}
{{- end }}
{{- if and .Values.dns.externalDns (not .Values.dns.domain) }}
{{- fail "dns.externalDns needs dns.domain" }}
{{- end }}
{{- range $key, $value := dict "backup.enabled" .Values.backup.enabled "restore.id" (.Values.restore).id }}
{{- if and $value (not (or $.Values.backup.volume ($.Values.backup.s3).url)) }}
{{- fail (printf "%s needs backup.volume or backup.s3.url" $key) }}
{{- end }}
{{- end }}
{{- if and (.Values.restore).from (not .Values.restore.id) }}
{{- fail "restore.from needs restore.id" }}
{{- end }}
{{- range $key, $setting := dict "gateways" "gateway" "oidcProviders" "oidc_provider" "tlsSecret" "cert_file" }}
{{- if get ($.Values.http | default dict) $key }}
{{- if not (include "sojourn.httpEnabled" $) }}
{{- fail (printf "http.%s needs the HTTP port, but http.enabled is false" $key) }}
{{- end }}
{{- if hasKey ($.Values.config.http | default dict) $setting }}
{{- fail (printf "use only one of http.%s and config.http.%s" $key $setting) }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.tls.certManager.enabled }}
{{- if not .Values.tls.certManager.issuerRef.name }}
{{- fail "tls.certManager.enabled needs tls.certManager.issuerRef.name" }}
{{- end }}
{{- if .Values.tls.existingCaSecret }}
{{- fail "use only one of tls.certManager.enabled and tls.existingCaSecret" }}
{{- end }}
{{- end }}
{{- if .Values.autoscaling.enabled }}
{{- if not .Values.serviceMonitor.enabled }}
{{- fail "autoscaling.enabled needs serviceMonitor.enabled, because KEDA queries Prometheus" }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.replicationFactor) }}
{{- fail "with autoscaling.enabled, replicas must be at least replicationFactor" }}
{{- end }}
{{- end }}
{{- range $key, $value := dict "cluster_id" "clusterId" "region" "region" }}
{{- if hasKey ($.Values.config.node | default dict) $key }}
{{- fail (printf "set %s instead of config.node.%s" $value $key) }}
{{- end }}
{{- end }}
{{- range $name, $forwarder := include "sojourn.forwarders" . | fromJson }}
{{- if or (gt (len .fullname) 52) (gt (len .client) 64) }}
{{- fail (printf "the name of forwarders.%s is too long: %s can have 52 characters, and %s can have 64" $name .fullname .client) }}
{{- end }}
{{- /* An error from the schema would print the URL, which may contain a password. */}}
{{- if not (regexMatch "^(https?|kafkas?|postgres(ql)?)://." .to) }}
{{- fail (printf "forwarders.%s.to must be the URL of a webhook, a Kafka topic or a PostgreSQL database" $name) }}
{{- end }}
{{- if regexMatch "^[a-z]+://[^/@]*:[^/@]*@|[?&]password=" .to }}
{{- fail (printf "forwarders.%s.to must not contain a password: use passwordSecret" $name) }}
{{- end }}
{{- if ne (hasPrefix "http" .to) (not (empty .signingSecret)) }}
{{- fail (printf "forwarders.%s.signingSecret is required for a webhook, and invalid for other destinations" $name) }}
{{- end }}
{{- end }}
