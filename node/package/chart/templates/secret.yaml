{{- if not .Values.clusterSecret.existingSecret }}
{{- /* The first member fills it. A random text from here would be another one at each `helm template`. */}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "troop.metadata" (list . "-cluster") | nindent 2 }}
{{- with include "troop.earlierSecret" . }}
data:
  {{ $.Values.clusterSecret.key }}: {{ quote . }}
{{- end }}
{{- end }}
{{- if and .Values.rbac.create (include "troop.generatesSecret" .) }}
{{- include "troop.role" (dict "root" . "suffix" ".secret" "rules" (include "troop.secretRules" .) "namespace" .Release.Namespace) }}
{{- end }}
