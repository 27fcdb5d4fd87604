{{- /* `kubectl apply` would run the test before the nodes, and could not update its pod later. */}}
{{- if not (include "sojourn.isRendered" .) }}
{{- $name := include "sojourn.name" . -}}
apiVersion: v1
kind: Pod
metadata:
  {{- include "sojourn.metadata" (list . (print $name "-test")) | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "sojourn.podDefaults" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  initContainers:
    - name: redis
      {{- include "sojourn.containerDefaults" . | nindent 6 }}
      resources: {{ toJson .Values.jobResources }}
      command: [/usr/bin/sojourn, kubernetes, check-redis, "{{ include "sojourn.serviceHost" . }}:6379"]
      args:
        - --password-file=/run/passwords/redis-password
        {{- if .Values.redis.tls }}
        - --ca-file=/run/client/ca.crt
        {{- end }}
      volumeMounts:
        - {name: client, mountPath: /run/client, readOnly: true}
        - {name: passwords, mountPath: /run/passwords, readOnly: true}
    {{- /* The chart knows neither the names nor the CA of a certificate that the user provides. */}}
    {{- $hasOwnCertificate := include "sojourn.settings" . | fromJson | dig "http" "cert_file" "" }}
    {{- if and (include "sojourn.httpEnabled" .) (include "sojourn.httpPort" .) (not $hasOwnCertificate) }}
    - name: http
      {{- include "sojourn.containerDefaults" . | nindent 6 }}
      resources: {{ toJson .Values.jobResources }}
      command: [/usr/bin/sojourn, kubernetes, check-http, {{ include "sojourn.httpAddress" . | quote }}]
      args: [--ca-file=/run/client/ca.crt]
      volumeMounts:
        - {name: client, mountPath: /run/client, readOnly: true}
    {{- end }}
  containers:
    # Creates, updates and revokes sessions in every region, and checks that all regions have the result.
    - name: sessions
      {{- include "sojourn.containerDefaults" . | nindent 6 }}
      resources: {{ toJson .Values.jobResources }}
      command: [/usr/bin/sojourn, soak, --for=2s, --users=1, --namespace=helm-test]
      env:
        {{- include "sojourn.cliEnvironment" . | nindent 8 }}
      volumeMounts:
        - {name: client, mountPath: /run/client, readOnly: true}
  volumes:
    - name: client
      secret: {secretName: {{ $name }}-operator}
    - name: passwords
      secret: {secretName: {{ include "sojourn.passwordsSecret" . | quote }}, items: [{key: redis-password, path: redis-password}]}
{{- end }}
