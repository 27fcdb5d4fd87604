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

{{/* No mount has a subPath, which would keep renewed certificates and rotated keys from reaching the running node. */}}
{{- define "sojourn.nodeVolumeMounts" -}}
- {name: data, mountPath: /var/lib/sojourn}
- {name: configuration, mountPath: /etc/sojourn, readOnly: true}
- {name: settings, mountPath: /run/settings, readOnly: true}
- {name: certificates, mountPath: /run/certificates, readOnly: true}
- {name: sojourn-client, mountPath: /run/client, readOnly: true}
- {name: keys, mountPath: /run/keys, readOnly: true}
- {name: passwords, mountPath: /run/passwords, readOnly: true}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- range $volume, $source := include "sojourn.optionalSecretVolumes" . | fromYaml }}
- {name: {{ $volume }}, mountPath: /run/{{ $volume }}, readOnly: true}
{{- end }}
{{- end }}

{{/* The volume source with the certificates of the first pods. Takes (list ROOT COUNT). */}}
{{- define "sojourn.nodeCertificates" -}}
{{- $count := int (last .) }}
{{- with first . }}
{{- $statefulSet := include "sojourn.statefulSet" . }}
{{- if .Values.tls.certManager.enabled -}}
projected:
  sources:
    {{- range until $count }}
    - secret:
        name: {{ $statefulSet }}-{{ . }}-tls
        items:
          - {key: tls.crt, path: {{ $statefulSet }}-{{ . }}.crt}
          - {key: tls.key, path: {{ $statefulSet }}-{{ . }}.key}
          {{- if eq . 0 }}
          - {key: ca.crt, path: ca.crt}
          {{- end }}
    {{- end }}
{{- else -}}
secret:
  secretName: {{ include "sojourn.name" . }}-nodes
  {{- /* Without a list, raising maxReplicas restarts no pod. */}}
  {{- if lt $count (int .Values.maxReplicas) }}
  items:
    - {key: ca.crt, path: ca.crt}
    {{- range until $count }}
    - {key: {{ $statefulSet }}-{{ . }}.crt, path: {{ $statefulSet }}-{{ . }}.crt}
    - {key: {{ $statefulSet }}-{{ . }}.key, path: {{ $statefulSet }}-{{ . }}.key}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The volumes of those mounts, except for `data`, `settings` and `certificates`. */}}
{{- define "sojourn.nodeVolumes" -}}
{{- $name := include "sojourn.name" . -}}
- name: configuration
  emptyDir: {}
- name: sojourn-client
  {{- if include "sojourn.hasController" . }}
  secret: {secretName: {{ $name }}-controller, items: [{key: ca.crt, path: ca.crt}]}
  {{- else }}
  secret: {secretName: {{ $name }}-operator}
  {{- end }}
{{- /* The backup key is left out. Further keys are optional, so that the check job reports a missing one instead of waiting. */}}
{{- $required := list "cluster.key" "disk.key" "id.key" }}
{{- $further := list }}
{{- range regexFindAll "/run/keys/[-._a-zA-Z0-9]+" (include "sojourn.settings" .) -1 | uniq }}
{{- if not (has (base .) $required) }}{{ $further = append $further (base .) }}{{ end }}
{{- end }}
- name: keys
  projected:
    sources:
      {{- range $index, $keys := list $required $further }}
      {{- with $keys }}
      - secret:
          name: {{ include "sojourn.keysSecret" $ | quote }}
          optional: {{ eq $index 1 }}
          items:
            {{- range . }}
            - {key: {{ quote . }}, path: {{ quote . }}}
            {{- end }}
      {{- end }}
      {{- end }}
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
