{{/* What the controller needs of kinds that have no namespace. */}}
{{- define "troop.clusterRules" -}}
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
{{- /* Its uid tells whether the API server is still that of the same cluster. */}}
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: [kube-system]
  verbs: [get]
- apiGroups: [networking.k8s.io]
  resources: [ingressclasses]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses]
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gatewayclasses/status]
  verbs: [patch]
- apiGroups: [configuration.konghq.com]
  resources: [kongclusterplugins, kongvaults]
  verbs: [get, list, watch]
- apiGroups: [configuration.konghq.com]
  resources: [kongclusterplugins/status]
  verbs: [patch]
{{- end -}}

{{/* What it needs in each namespace that it watches. */}}
{{- define "troop.namespaceRules" -}}
- apiGroups: [""]
  resources: [services, secrets, configmaps]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch]
- apiGroups: [gateway.networking.k8s.io]
  resources:
    [gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, udproutes, backendtlspolicies, referencegrants]
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources:
    - gateways/status
    - listenersets/status
    - httproutes/status
    - grpcroutes/status
    - tlsroutes/status
    - tcproutes/status
    - udproutes/status
    - backendtlspolicies/status
  verbs: [patch]
- apiGroups: [configuration.konghq.com]
  resources: [kongplugins, kongconsumers, kongconsumergroups, kongupstreampolicies, tcpingresses, udpingresses]
  verbs: [get, list, watch]
- apiGroups: [configuration.konghq.com]
  resources: [kongplugins/status, kongconsumers/status, kongconsumergroups/status, kongupstreampolicies/status]
  verbs: [patch]
{{- if .Values.controller.gatewayAliases }}
- apiGroups: [""]
  resources: [services]
  verbs: [create, patch, delete]
{{- end }}
{{- end -}}

{{/* In its own namespace: the Services of Gateways, and the EndpointSlices that tell each pod its zone. */}}
{{- define "troop.ownRules" -}}
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
{{- end -}}

{{- define "troop.secretRules" -}}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ include "troop.name" . }}-cluster]
  verbs: [get, patch]
{{- end -}}

{{/* Events about objects that have no namespace go to `default`. */}}
{{- define "troop.eventRules" -}}
- apiGroups: [""]
  resources: [events]
  verbs: [create]
{{- end -}}

{{/* A role and its binding. Takes `root`, `suffix`, `rules` as text, and `namespace` unless it is for the cluster. */}}
{{- define "troop.role" -}}
{{- $kind := ternary "ClusterRole" "Role" (empty .namespace) }}
{{- $name := printf "%s%s" (include "troop.roleName" .root) .suffix }}
{{- $metadata := dict "name" $name "labels" (include "troop.labels" .root | fromYaml) }}
{{- with .namespace }}{{ $_ := set $metadata "namespace" . }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  {{- .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "troop.serviceAccount" .root }}
    namespace: {{ .root.Release.Namespace | quote }}
{{- end -}}
