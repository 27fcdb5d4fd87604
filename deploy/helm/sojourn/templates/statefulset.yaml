{{- $name := include "sojourn.name" . }}
{{- $statefulSet := include "sojourn.statefulSet" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "sojourn.metadata" (list . $statefulSet) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ int .Values.replicas }}
  {{- else }}
  {{- /* The autoscaler owns the count, but dropping the field from a running StatefulSet resets it to 1. */}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $statefulSet }}
  replicas: {{ .spec.replicas }}
  {{- end }}
  {{- end }}
  # The bootstrap node needs responses from the other seeds before it can become ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: {{ int .Values.updatePartition }}}
  selector:
    matchLabels:
      {{- include "sojourn.nodeSelectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "sojourn.nodeSelectorLabels" . | fromYaml) (dict "app.kubernetes.io/instance" .Release.Name) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict "sojourn/settings-checksum" (include "sojourn.settings" . | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "sojourn.podDefaults" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      # Only a scale-in needs this long. Other stops take a few seconds.
      terminationGracePeriodSeconds: {{ add .Values.drainTimeoutSeconds 120 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list .Values.zone.label "kubernetes.io/hostname" | uniq }}
        - topologyKey: {{ quote . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "sojourn.nodeSelectorLabels" $ | nindent 14 }}
        {{- end }}
      initContainers:
        - name: configure
          {{- include "sojourn.containerDefaults" . | nindent 10 }}
          command: [/usr/bin/sojourn, kubernetes, configure, /run/settings/settings.json, /etc/sojourn/sojournd.toml]
          args:
            - --pod=$(POD_NAME)
            - --volume=/var/lib/sojourn
            - --certificates=/run/certificates
            {{- if .Values.zone.fromNodeLabel }}
            - --kubernetes-node=$(NODE_NAME)
            - {{ print "--zone-label=" .Values.zone.label | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          resources: {{ toJson .Values.jobResources }}
          volumeMounts:
            # Without this mount, the runtime would create an anonymous volume for the image's VOLUME.
            - {name: data, mountPath: /var/lib/sojourn, readOnly: true}
            - {name: configuration, mountPath: /etc/sojourn}
            - {name: settings, mountPath: /run/settings, readOnly: true}
            - {name: certificates, mountPath: /run/certificates, readOnly: true}
      containers:
        - name: sojournd
          {{- include "sojourn.containerDefaults" . | nindent 10 }}
          command: [/usr/bin/sojournd, --config, /etc/sojourn/sojournd.toml]
          env:
            # The hooks read this variable, because Kubernetes does not expand $(NAME) in their commands.
            - name: SOJOURN_POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- include "sojourn.cliEnvironment" . | nindent 12 }}
          ports:
            - {name: grpc, containerPort: 7001}
            - {name: redis, containerPort: 6379}
            - {name: operations, containerPort: 7081}
          lifecycle:
            postStart:
              exec:
                command: [/usr/bin/sojourn, kubernetes, post-start, --volume=/var/lib/sojourn]
            preStop:
              exec:
                command:
                  - /usr/bin/sojourn
                  - kubernetes
                  - pre-stop
                  - --volume=/var/lib/sojourn
                  - --drain-timeout={{ int .Values.drainTimeoutSeconds }}s
          # /livez responds once the database is open, which takes longer for a large database.
          startupProbe:
            httpGet: {path: /livez, port: operations}
            periodSeconds: 1
            failureThreshold: 600
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: {path: /livez, port: operations}
            timeoutSeconds: 5
            terminationGracePeriodSeconds: 30
          # A restarted pod is ready only once its peers can reach it at its new address, and it has caught up.
          # Rollouts and evictions wait for that before they stop the next pod.
          readinessProbe:
            httpGet: {path: "/readyz?wait_for_peers", port: operations}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          # No mount has a subPath, which would keep renewed certificates from reaching the running node.
          volumeMounts:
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
      volumes:
        - name: configuration
          emptyDir: {}
        - name: settings
          configMap: {name: {{ $name }}}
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
  volumeClaimTemplates:
    - metadata:
        name: data
        # `sojourn kubernetes secrets` reads these labels to detect a changed cluster ID or region.
        labels:
          sojourn/cluster-id: {{ quote .Values.clusterId }}
          sojourn/region: {{ quote .Values.region }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
