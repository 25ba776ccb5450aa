{{- $name := include "troop.name" . }}
{{- if not (or .Values.members.proxy .Values.edges.enabled) }}
{{- fail "no pod would get traffic: set members.proxy or edges.enabled" }}
{{- end }}
{{- $isEphemeral := not (empty (include "troop.isEphemeral" .)) }}
{{- $stored := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $stored (ne $isEphemeral (empty (dig "spec" "volumeClaimTemplates" list $stored))) }}
{{- fail "an upgrade cannot change members.persistence.enabled: install another release" }}
{{- end }}
{{- $running := dig "spec" "replicas" 0 $stored | int }}
{{- if and (gt $running (int .Values.members.replicas)) (not .Values.members.allowScaleDown) }}
{{- fail (printf "%d members are running, and fewer may have no quorum: remove the last ones with `troop node remove ID`, then set members.allowScaleDown" $running) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "troop.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.members.replicas }}
  {{- /* A node becomes ready only after it has found the others, so they start together. Upgrades go pod by pod. */}}
  podManagementPolicy: Parallel
  {{- /* A node is ready as soon as it proxies. Before the next one is restarted, it has to vote again. */}}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "troop.selector" . | nindent 6 }}
      app.kubernetes.io/component: member
  template:
    {{- include "troop.pod" (dict "root" . "role" "member" "own" .Values.members) | nindent 4 }}
  {{- if not $isEphemeral }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.members.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.members.persistence.size }}
  {{- end }}
