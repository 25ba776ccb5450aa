{{/* At most 45 characters, which leaves room for the suffixes of Services and pods. */}}
{{- define "troop.name" -}}
{{- $derived := ternary .Release.Name (printf "%s-troop" .Release.Name) (contains "troop" .Release.Name) -}}
{{- default $derived .Values.fullnameOverride | replace "." "-" | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* For roles, which releases of one name in two namespaces must not share. */}}
{{- define "troop.roleName" -}}
{{ include "troop.name" . }}.{{ .Release.Namespace }}
{{- end -}}

{{- define "troop.serviceAccount" -}}
{{ default (include "troop.name" .) .Values.serviceAccount.name }}
{{- end -}}

{{- define "troop.selector" -}}
app.kubernetes.io/name: troop
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "troop.labels" -}}
{{ include "troop.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The metadata of an object in the release's namespace. Takes a list of the root and the suffix of the name. */}}
{{- define "troop.metadata" -}}
{{- $root := first . -}}
name: {{ include "troop.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "troop.labels" $root | nindent 2 }}
{{- end -}}

{{/* Not empty without volume claims. The values that an upgrade reuses may lack the key. */}}
{{- define "troop.isEphemeral" -}}
{{ if not (dig "enabled" true .Values.members.persistence) }}true{{ end }}
{{- end -}}

{{/* The cluster secret in Base64, if an earlier version of the chart has made it. Helm would remove what it left out. */}}
{{- define "troop.earlierSecret" -}}
{{- $stored := lookup "v1" "Secret" .Release.Namespace (printf "%s-cluster" (include "troop.name" .)) -}}
{{- if not (dig "metadata" "annotations" "troop.internal/generated" "" $stored) -}}
{{ dig "data" .Values.clusterSecret.key "" $stored }}
{{- end -}}
{{- end -}}

{{/* Not empty if the members fill the Secret. */}}
{{- define "troop.generatesSecret" -}}
{{ if not (or .Values.clusterSecret.existingSecret (include "troop.earlierSecret" .)) }}true{{ end }}
{{- end -}}

{{- define "troop.containerPorts" -}}
http: {{ (.Values.containerPorts).http | default 8000 }}
https: {{ (.Values.containerPorts).https | default 8443 }}
{{- end -}}

{{/* Not empty with the admission webhook. Whoever has limited troop's rights must ask for it. */}}
{{- define "troop.hasWebhook" -}}
{{- $value := dig "webhook" "auto" .Values.controller | toString -}}
{{- $isUnlimited := and .Values.rbac.create (empty .Values.controller.namespaces) -}}
{{ if and .Values.controller.enabled (or (eq $value "true") (and (eq $value "auto") $isUnlimited)) }}true{{ end }}
{{- end -}}
