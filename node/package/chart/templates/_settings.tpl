{{/* The settings of a node, as a map. Takes `root`, and `role`: member or edge. */}}
{{- define "troop.settings" -}}
{{- $values := .root.Values -}}
{{- $name := include "troop.name" .root -}}
{{- $members := list -}}
{{- range until (int $values.members.replicas) -}}
{{- $members = append $members (printf "%s-%d.%s-nodes:7443" $name . $name) -}}
{{- end -}}
node_name: $(POD_NAME)
data_dir: /var/lib/troop/data
# The same list on all nodes. The first one creates the cluster.
join: {{ join ", " $members }}
{{- $ports := include "troop.containerPorts" .root | fromYaml }}
{{- $quic := ternary " quic" "" (not (empty $values.http3)) }}
port_maps: "{{ int $values.service.http.port }}:{{ $ports.http }}, {{ int $values.service.https.port }}:{{ $ports.https }}"
# A machine without IPv6 uses IPv4 alone.
proxy_listen: 0.0.0.0:{{ $ports.http }}, 0.0.0.0:{{ $ports.https }} ssl http2{{ $quic }}, [::]:{{ $ports.http }}, [::]:{{ $ports.https }} ssl http2{{ $quic }}
status_listen: 0.0.0.0:8007, [::]:8007
peer_listen: "[::]:7443"
# Every pod reaches the status port.
status_drain: "off"
# Also on loopback: an Ingress can make the proxy call it, through an ExternalName Service or an authorizer's URL.
admin_auth: "on"
drain_notice: {{ int $values.drain.noticeSeconds }}s
drain_timeout: {{ int $values.drain.timeoutSeconds }}s
# Takes the edges of deleted pods off the list. It never removes one of three voters, but it can remove two of five.
dead_node_timeout: {{ ternary "15m" "24h" (le (int $values.members.replicas) 3) }}
{{- if include "troop.isEphemeral" .root }}
ephemeral: "on"
{{- end }}
{{- if eq .role "edge" }}
role: edge
{{- else }}
advertise: $(POD_NAME).{{ $name }}-nodes:7443
{{- if include "troop.generatesSecret" .root }}
kubernetes_cluster_secret: {{ .root.Release.Namespace }}/{{ $name }}-cluster
{{- end }}
{{- if $values.admin.service.enabled }}
admin_listen: 127.0.0.1:8001, 0.0.0.0:8444 ssl, [::]:8444 ssl
admin_gui_listen: 127.0.0.1:8002, 0.0.0.0:8445 ssl, [::]:8445 ssl
admin_ssl_cert: /etc/troop/admin-tls/tls.crt
admin_ssl_cert_key: /etc/troop/admin-tls/tls.key
{{- end }}
{{- if $values.controller.enabled }}
kubernetes: "on"
kubernetes_service: {{ .root.Release.Namespace }}/{{ $name }}
kubernetes_controller_name: {{ $values.controller.name | quote }}
kubernetes_ingress_classes: {{ prepend $values.controller.extraIngressClasses $values.ingressClass.name | uniq | toJson }}
kubernetes_gateway_service_type: {{ $values.controller.gatewayServiceType }}
{{- with $values.controller.namespaces }}
kubernetes_namespaces: {{ toJson . }}
{{- if $values.rbac.create }}
kubernetes_own_namespace: {{ $.root.Release.Namespace | quote }}
{{- end }}
{{- end }}
{{- if include "troop.hasWebhook" .root }}
kubernetes_webhook: {{ include "troop.roleName" .root }}
{{- end }}
kubernetes_gateway_aliases: {{ $values.controller.gatewayAliases }}
kubernetes_shared_hosts: {{ $values.controller.sharedHosts }}
{{- with $values.controller.trustedNamespaces }}
kubernetes_trusted_namespaces: {{ toJson . }}
{{- end }}
{{- with $values.controller.addresses }}
kubernetes_addresses: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Those and the user's as variables. Takes the same, and `own`: the values of the role. */}}
{{- define "troop.variables" -}}
{{- $settings := include "troop.settings" . | fromYaml -}}
{{- with $settings.Error }}{{ fail . }}{{ end -}}
{{- range .root.Values.extraEnv -}}
{{- if regexMatch "^(TROOP|KONG)_(PROXY|PEER)_LISTEN$" .name }}{{ $_ := unset $settings (regexReplaceAll "^[A-Z]+_" .name "" | lower) }}{{ end -}}
{{- end -}}
{{- range list .root.Values.settings .own.settings -}}
{{- range $name, $value := . }}{{ $_ := set $settings $name $value }}{{ end -}}
{{- end -}}
{{- range $name, $value := $settings }}
- name: TROOP_{{ upper $name }}
  {{- if kindIs "bool" $value }}
  value: {{ ternary "on" "off" $value | quote }}
  {{- else if kindIs "slice" $value }}
  value: {{ join ", " $value | quote }}
  {{- else if kindIs "string" $value }}
  value: {{ quote $value }}
  {{- else }}
  {{- /* Written directly, a million would be 1e+06. */}}
  value: {{ toJson $value | quote }}
  {{- end }}
{{- end }}
{{- end -}}
