{{/* The parts of a node's pod that the check job shares, so that it sees the same files. */}}

{{- define "sojourn.configureContainer" -}}
{{ include "sojourn.containerDefaults" . }}
command:
  - /usr/bin/sojourn
  - kubernetes
  - configure
  - /run/settings/settings.json
  - /etc/sojourn/sojournd.toml
  - --volume=/var/lib/sojourn
  - --certificates=/run/certificates
resources: {{ toJson .Values.jobResources }}
volumeMounts:
  # Without this mount, the runtime would create an anonymous volume for the image's VOLUME.
  - {name: data, mountPath: /var/lib/sojourn, readOnly: true}
  - {name: configuration, mountPath: /etc/sojourn}
  - {name: settings, mountPath: /run/settings, readOnly: true}
  - {name: certificates, mountPath: /run/certificates, readOnly: true}
{{- end }}

{{/* No mount has a subPath, which would keep renewed certificates from reaching the running node. */}}
{{- define "sojourn.nodeVolumeMounts" -}}
- {name: data, mountPath: /var/lib/sojourn}
- {name: configuration, mountPath: /etc/sojourn, readOnly: true}
- {name: settings, mountPath: /run/settings, readOnly: true}
- {name: certificates, mountPath: /run/certificates, readOnly: true}
- {name: operator, mountPath: /run/client, readOnly: true}
- {name: keys, mountPath: /run/keys, readOnly: true}
- {name: passwords, mountPath: /run/passwords, readOnly: true}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- range $volume, $source := include "sojourn.optionalSecretVolumes" . | fromYaml }}
- {name: {{ $volume }}, mountPath: /run/{{ $volume }}, readOnly: true}
{{- end }}
{{- end }}

{{/* The volumes of those mounts, except for `data` and `settings`. */}}
{{- define "sojourn.nodeVolumes" -}}
{{- $name := include "sojourn.name" . }}
{{- $statefulSet := include "sojourn.statefulSet" . -}}
- name: configuration
  emptyDir: {}
- name: certificates
  {{- if .Values.tls.certManager.enabled }}
  projected:
    sources:
      {{- range until (int .Values.maxReplicas) }}
      - secret:
          name: {{ $statefulSet }}-{{ . }}-tls
          items:
            - {key: tls.crt, path: {{ $statefulSet }}-{{ . }}.crt}
            - {key: tls.key, path: {{ $statefulSet }}-{{ . }}.key}
            {{- if eq . 0 }}
            - {key: ca.crt, path: ca.crt}
            {{- end }}
      {{- end }}
  {{- else }}
  secret: {secretName: {{ $name }}-nodes}
  {{- end }}
- name: operator
  secret: {secretName: {{ $name }}-operator}
- name: keys
  secret: {secretName: {{ include "sojourn.keysSecret" . | quote }}}
- name: passwords
  secret: {secretName: {{ include "sojourn.passwordsSecret" . | quote }}}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- range $volume, $source := include "sojourn.optionalSecretVolumes" . | fromYaml }}
- name: {{ $volume }}
  secret: {{ toJson $source }}
{{- end }}
{{- end }}

{{/* Secret volume sources by name, as YAML. The prefix avoids the names in existing `extraVolumes`. */}}
{{- define "sojourn.optionalSecretVolumes" -}}
{{- if include "sojourn.generatesApiKeys" . }}
sojourn-api-keys: {secretName: {{ include "sojourn.name" . }}-api-keys, items: [{key: api-keys.toml, path: api-keys.toml}]}
{{- end }}
{{- with (.Values.http).tlsSecret }}
sojourn-http-tls: {secretName: {{ quote . }}}
{{- end }}
{{- with (.Values.operations).tlsSecret }}
sojourn-operations-tls: {secretName: {{ quote . }}}
{{- end }}
{{- range $index, $provider := (.Values.http).oidcProviders }}
{{- with $provider.caSecret }}
sojourn-oidc-{{ $index }}: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- end }}
{{- end }}
