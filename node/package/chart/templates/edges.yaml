{{- if .Values.edges.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "troop.metadata" (list . "-edge") | nindent 2 }}
spec:
  {{- if not .Values.edges.autoscaling.enabled }}
  replicas: {{ .Values.edges.replicas }}
  {{- end }}
  strategy:
    {{- /* On the network of the machines, a new pod may need the ports of an old one. */}}
    rollingUpdate: { maxUnavailable: {{ if .Values.edges.hostNetwork }}1{{ else }}0{{ end }}, maxSurge: 25% }
  selector:
    matchLabels:
      {{- include "troop.selector" . | nindent 6 }}
      app.kubernetes.io/component: edge
  template:
    {{- include "troop.pod" (dict "root" . "role" "edge" "own" .Values.edges) | nindent 4 }}
{{- with .Values.edges.autoscaling }}
{{- if .enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "troop.metadata" (list $ "-edge") | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "troop.name" $ }}-edge
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: {{ .targetCPUUtilizationPercentage }} }
{{- end }}
{{- end }}
{{- end }}
