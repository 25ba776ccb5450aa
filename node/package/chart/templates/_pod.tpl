{{/* The pod of a node. Takes `root`, `role`: member or edge, and `own`: the values of the role. */}}
{{- define "troop.pod" -}}
{{- $values := .root.Values -}}
{{- $isMember := eq .role "member" -}}
{{- $hasAdmin := and $isMember $values.admin.service.enabled -}}
{{- $generates := not (empty (include "troop.generatesSecret" .root)) -}}
metadata:
  labels:
    {{- include "troop.selector" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
    {{- /* The Services select by this, so traffic moves between members and edges pod by pod. */}}
    troop.internal/proxy: {{ or (not $isMember) $values.members.proxy | quote }}
    {{- with .own.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .own.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- /* The only member drains twice: the connections that were open, then those that it accepted meanwhile. */}}
  {{- $drains := ternary 2 1 (and $isMember (eq (int $values.members.replicas) 1)) }}
  {{- /* A node drains by itself on SIGTERM, so there is no preStop hook. The rest is for closing its store. */}}
  terminationGracePeriodSeconds: {{ add $values.drain.noticeSeconds (mul $drains $values.drain.timeoutSeconds) 25 }}
  enableServiceLinks: false
  {{- if .own.hostNetwork }}
  hostNetwork: true
  dnsPolicy: ClusterFirstWithHostNet
  {{- end }}
  {{- if $isMember }}
  serviceAccountName: {{ include "troop.serviceAccount" .root }}
  {{- end }}
  automountServiceAccountToken: {{ and $isMember (or $values.controller.enabled $generates) }}
  securityContext:
    {{- toYaml $values.podSecurityContext | nindent 4 }}
  {{- with $values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- range $field := list "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" "affinity" }}
  {{- with get $.own $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if not .own.topologySpreadConstraints }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "troop.selector" .root | nindent 10 }}
          app.kubernetes.io/component: {{ .role }}
  {{- end }}
  {{- if not .own.affinity }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "troop.selector" .root | nindent 16 }}
                app.kubernetes.io/component: {{ .role }}
  {{- end }}
  containers:
    - name: troop
      {{- if $values.image.digest }}
      image: {{ printf "%s@%s" $values.image.repository $values.image.digest | quote }}
      {{- else }}
      image: {{ printf "%s:%s" $values.image.repository (default .root.Chart.AppVersion $values.image.tag) | quote }}
      {{- end }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      command: [troop, start]
      env:
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        - name: TROOP_KUBERNETES_NODE
          valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
        - name: TROOP_CLUSTER_SECRET
          valueFrom:
            secretKeyRef:
              name: {{ default (printf "%s-cluster" (include "troop.name" .root)) $values.clusterSecret.existingSecret }}
              key: {{ ternary "cluster-secret" $values.clusterSecret.key $generates }}
              {{- /* The container of an edge is started when a member has filled it. */}}
              optional: {{ and $isMember $generates }}
        {{- /* For `kubectl exec … troop status`. */}}
        - name: TROOP_ADMIN_TOKEN_FILE
          value: /var/lib/troop/data/admin-token
        {{- with $values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- include "troop.variables" . | trim | nindent 8 }}
      ports:
        {{- range $name, $port := include "troop.containerPorts" .root | fromYaml }}
        - { name: {{ $name }}, containerPort: {{ $port }} }
        {{- end }}
        {{- if $values.http3 }}
        - { name: http3, containerPort: {{ (include "troop.containerPorts" .root | fromYaml).https }}, protocol: UDP }
        {{- end }}
        - { name: status, containerPort: 8007 }
        - { name: peer, containerPort: 7443 }
        {{- if and $isMember (include "troop.hasWebhook" .root) }}
        - { name: webhook, containerPort: 8446 }
        {{- end }}
        {{- if $hasAdmin }}
        - { name: admin, containerPort: 8444 }
        - { name: console, containerPort: 8445 }
        {{- end }}
      {{- /* Ten minutes to find the cluster and to copy its configuration. */}}
      startupProbe:
        httpGet: { path: /status/live, port: status }
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 300
      readinessProbe:
        httpGet: { path: /status/ready, port: status }
        {{- /* A node that exits by itself must fail three probes within its drain notice. */}}
        periodSeconds: 2
        timeoutSeconds: 5
      {{- /* Does not depend on a quorum: restarts would not bring one back. */}}
      livenessProbe:
        httpGet: { path: /status/live, port: status }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      resources:
        {{- toYaml .own.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /var/lib/troop }
        - { name: tmp, mountPath: /tmp }
        {{- if $hasAdmin }}
        - { name: admin-tls, mountPath: /etc/troop/admin-tls, readOnly: true }
        {{- end }}
        {{- with $values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - { name: tmp, emptyDir: {} }
    {{- if or (not $isMember) (include "troop.isEphemeral" .root) }}
    - { name: data, emptyDir: {} }
    {{- end }}
    {{- if $hasAdmin }}
    - name: admin-tls
      secret:
        secretName: {{ required "admin.service.enabled needs admin.service.tlsSecret" $values.admin.service.tlsSecret }}
    {{- end }}
    {{- with $values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
