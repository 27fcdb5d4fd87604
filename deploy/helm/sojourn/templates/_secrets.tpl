{{/* The spec of the Job that runs `sojourn kubernetes secrets`. Takes (list ROOT SERVICE_ACCOUNT HOOK). HOOK is empty for the CronJob. */}}
{{- define "sojourn.secretsJobSpec" -}}
{{- $account := index . 1 }}
{{- $hook := last . }}
{{- with first . -}}
backoffLimit: 2
activeDeadlineSeconds: 600
# Exit code 2 means invalid values, which a retry cannot fix.
podFailurePolicy:
  rules:
    - action: FailJob
      onExitCodes: {operator: In, values: [2]}
template:
  metadata:
    labels:
      {{- include "sojourn.labels" . | nindent 6 }}
      app.kubernetes.io/component: secrets
  spec:
    {{- include "sojourn.podDefaults" . | nindent 4 }}
    serviceAccountName: {{ $account }}
    restartPolicy: Never
    containers:
      - name: secrets
        {{- include "sojourn.containerDefaults" . | nindent 8 }}
        resources: {{ toJson .Values.jobResources }}
        command: [/usr/bin/sojourn, kubernetes, secrets, {{ include "sojourn.name" . | quote }}]
        args:
          - --cluster-id={{ .Values.clusterId }}
          - --region={{ .Values.region }}
          - --replicas-max={{ int .Values.maxReplicas }}
          - --days={{ int .Values.tls.days }}
          - {{ print "--renewal-id=" (include "sojourn.text" .Values.tls.renewalId) | quote }}
          - --redis-url={{ ternary "rediss" "redis" .Values.redis.tls }}://{{ include "sojourn.serviceHost" . }}:6379
          {{- $names := include "sojourn.certificateNames" . | fromYaml }}
          {{- range $names.podDomains }}
          - --pod-domain={{ . }}
          {{- end }}
          {{- range $names.hosts }}
          - {{ print "--host=" . | quote }}
          {{- end }}
          {{- range (include "sojourn.clients" . | fromYaml).clients }}
          - --client={{ .name }}={{ .namespace }}/{{ .secretName }}
          {{- end }}
          {{- $namespace := .Release.Namespace }}
          {{- range include "sojourn.forwarders" . | fromJson }}
          - --certificate={{ .client }}={{ $namespace }}/{{ .fullname }}
          {{- end }}
          {{- range .Values.otherRegions }}
          - --other-region={{ . }}
          {{- end }}
          {{- range $flag, $secret := include "sojourn.givenSecrets" . | fromYaml }}
          {{- if $secret }}
          - --{{ $flag }}-secret={{ $secret }}
          {{- end }}
          {{- end }}
          {{- if .Values.tls.certManager.enabled }}
          - --no-certificates
          {{- end }}
          {{- if include "sojourn.generatesApiKeys" . }}
          - --http-url=https://{{ include "sojourn.httpAddress" . }}
          {{- end }}
          {{- if include "sojourn.hasController" . }}
          {{- /* The image of an earlier release rejects this flag, which stops an upgrade before any pod changes. */}}
          - --controller-host={{ include "sojourn.controllerHost" . }}
          {{- end }}
          {{- if (.Values.restore).id }}
          - --restoring
          {{- end }}
    {{- if $hook }}
        # These are variables because the image of an earlier release would reject them as flags.
        env:
          - {name: SOJOURN_VALIDATE, value: /run/settings}
          {{- if include "sojourn.isRendered" . }}
          - {name: SOJOURN_PRESERVE_REPLICAS, value: "true"}
          {{- if .Values.autoscaling.enabled }}
          - {name: SOJOURN_AUTOSCALING_MIN, value: "{{ int .Values.replicas }}"}
          {{- end }}
          {{- end }}
        volumeMounts:
          - {name: settings, mountPath: /run/settings, readOnly: true}
    volumes:
      - name: settings
        configMap: {name: {{ include "sojourn.name" . }}-setup}
    {{- end }}
{{- end }}
{{- end }}

{{/* The Secrets that the user provides, by purpose, as YAML. */}}
{{- define "sojourn.givenSecrets" -}}
join: {{ quote .Values.join.secret }}
ca: {{ quote .Values.tls.existingCaSecret }}
keys: {{ quote .Values.keys.existingSecret }}
passwords: {{ quote .Values.passwords.existingSecret }}
{{- end }}

{{/* The Job's service account and permissions. Takes (list ROOT SERVICE_ACCOUNT HOOK). */}}
{{- define "sojourn.secretsRbac" -}}
{{- $root := first . }}
{{- $account := index . 1 }}
{{- $hook := last . }}
{{- $name := include "sojourn.name" $root }}
{{- $own := list }}
{{- range list "ca" "keys" "passwords" "api-keys" "nodes" "operator" "backup" "controller" }}
{{- $own = append $own (print $name "-" .) }}
{{- end }}
{{- range $root.Values.otherRegions }}
{{- $own = append $own (print $name "-join-" .) }}
{{- end }}
{{- range include "sojourn.forwarders" $root | fromJson }}
{{- $own = append $own .fullname }}
{{- end }}
{{- $secretsByNamespace := dict $root.Release.Namespace $own }}
{{- range (include "sojourn.clients" $root | fromYaml).clients }}
{{- $_ := set $secretsByNamespace .namespace (append (get $secretsByNamespace .namespace | default list) .secretName) }}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "sojourn.metadata" (list $root $account) | nindent 2 }}
    {{- with $hook.labels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations: {{ $hook.annotations | default dict | toJson }}
{{- range $namespace, $secrets := $secretsByNamespace }}
{{- /* Two installations with the same name can serve one application namespace. */}}
{{- $role := printf "%s.%s" $account $root.Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $role }}
  namespace: {{ quote $namespace }}
  labels:
    {{- include "sojourn.labels" $root | nindent 4 }}
    {{- with $hook.labels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations: {{ $hook.annotations | default dict | toJson }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson $secrets }}
    verbs: [get, create, patch]
  {{- if eq $namespace $root.Release.Namespace }}
  # RBAC cannot restrict a POST to a name. Only a POST fails if the Secret exists, which protects the keys.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  {{- if and $hook (include "sojourn.isRendered" $root) }}
  # To recognize volumes that no node has used, and to preserve the replica count.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "sojourn.statefulSet" $root }}]
    verbs: [get, patch]
  {{- end }}
  {{- with include "sojourn.givenSecrets" $root | fromYaml | values | compact | sortAlpha }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ toJson . }}
    verbs: [get]
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role }}
  namespace: {{ quote $namespace }}
  labels:
    {{- include "sojourn.labels" $root | nindent 4 }}
    {{- with $hook.labels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations: {{ $hook.annotations | default dict | toJson }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote $root.Release.Namespace }}}
{{- end }}
{{- end }}
