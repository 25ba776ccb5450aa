{{- if include "troop.hasWebhook" . }}
{{- $name := include "troop.roleName" . }}
apiVersion: v1
kind: Service
metadata:
  {{- include "troop.metadata" (list . "-webhook") | nindent 2 }}
spec:
  selector:
    {{- include "troop.selector" . | nindent 4 }}
    app.kubernetes.io/component: member
  ports:
    - { name: webhook, port: 443, targetPort: webhook }
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ $name }}
  labels:
    {{- include "troop.labels" . | nindent 4 }}
webhooks:
  - name: validate.troop.internal
    admissionReviewVersions: [v1]
    sideEffects: None
    {{- /* While troop is down, nothing is blocked. */}}
    failurePolicy: Ignore
    timeoutSeconds: 3
    {{- /* The members add the caBundle. */}}
    clientConfig:
      service:
        namespace: {{ .Release.Namespace | quote }}
        name: {{ include "troop.name" . }}-webhook
    {{- with .Values.controller.namespaces }}
    namespaceSelector:
      matchExpressions:
        - { key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }} }
    {{- end }}
    rules:
      - apiGroups: [configuration.konghq.com]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [kongplugins, kongclusterplugins, kongupstreampolicies]
        scope: "*"
{{- if .Values.rbac.create }}
{{- $rule := dict "apiGroups" (list "admissionregistration.k8s.io") "resources" (list "validatingwebhookconfigurations") "resourceNames" (list $name) "verbs" (list "get" "patch") }}
{{- include "troop.role" (dict "root" . "suffix" ".webhook" "rules" (toYaml (list $rule))) }}
{{- end }}
{{- end }}
