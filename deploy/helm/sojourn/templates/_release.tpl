{{/*
What Kubernetes knows about the release, as JSON:

  isRendered  There is no access to the Kubernetes API, as in `helm template`. Only then does a list return nothing at all.
  isNew       The nodes have not been deployed. Unlike .Release.IsInstall, this includes the retry of a failed install.
              A rendered chart is never new, because it may be applied to a running region.
  createdAt, hasHttp, minority   The state of the deployed ConfigMap.
  tagWithoutController           The last image tag that the nodes ran without a controller, and which may lack one.

The result is cached in the root context, because each lookup is a request.
*/}}
{{- define "sojourn.release" -}}
{{- if not (hasKey . "sojournRelease") }}
{{- $current := lookup "v1" "ConfigMap" .Release.Namespace (include "sojourn.name" .) }}
{{- $isRendered := not (or $current (lookup "v1" "ConfigMap" .Release.Namespace "")) }}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "sojourn.statefulSet" .) }}
{{- $deployedTag := "" }}
{{- range dig "spec" "template" "spec" "containers" list $nodes }}
{{- if eq .name "sojournd" }}{{ $deployedTag = regexReplaceAll "^(.*/)?[^:/]*:" .image "" }}{{ end }}
{{- end }}
{{- $_ := set . "sojournRelease" (dict
  "isRendered" $isRendered
  "isNew" (not (or $isRendered $current $nodes))
  "tagWithoutController" (dig "metadata" "annotations" "sojourn/tag-without-controller" $deployedTag $nodes)
  "createdAt" (dig "metadata" "creationTimestamp" "" $current)
  "hasHttp" (eq (dig "metadata" "annotations" "sojourn/http" "" $current) "true")
  "minority" (dig "data" "settings.json" "{}" $current | fromJson | dig "replication" "minority" "")
) }}
{{- end }}
{{- toJson .sojournRelease }}
{{- end }}

{{/* "true" or empty. */}}
{{- define "sojourn.isRendered" -}}
{{ if (include "sojourn.release" . | fromJson).isRendered }}true{{ end }}
{{- end }}

{{/* The labels and annotations of the resources that run before the nodes change, as YAML. */}}
{{- define "sojourn.setupHook" -}}
labels:
  sojourn/setup: {{ include "sojourn.name" . | quote }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* The start of a setup Job, up to the first fields of its spec. Takes (list ROOT SUFFIX ANNOTATIONS). */}}
{{- define "sojourn.setupJob" -}}
{{- $root := first . }}
{{- $hook := include "sojourn.setupHook" $root | fromYaml }}
{{- $name := printf "%s-%s" (include "sojourn.name" $root) (index . 1) }}
{{- if include "sojourn.isRendered" $root }}
{{- /* `kubectl apply` can neither change nor rerun a Job. */}}
{{- $name = printf "%s-%s" $name (randAlphaNum 6 | lower) }}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "sojourn.metadata" (list $root $name) | nindent 2 }}
    {{- toYaml $hook.labels | nindent 4 }}
  annotations:
    {{- merge (last .) $hook.annotations | toYaml | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  ttlSecondsAfterFinished: 3600
{{- end }}
