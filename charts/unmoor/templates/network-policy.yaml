{{- /* An upgrade with --reuse-values has no networkPolicy key. */}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $hasWebhook := include "unmoor.hasWebhook" . }}
{{- $replicas := dict "podSelector" (dict "matchLabels" (include "unmoor.label" . | fromYaml)) -}}
# The page needs no rule, because `kubectl port-forward` connects from inside the pod.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
spec:
  {{- toYaml $replicas | nindent 2 }}
  policyTypes: [Ingress{{ if $policy.egress }}, Egress{{ end }}]
  ingress:
    # No selector matches the kubelet, and a blocked probe would restart the controller.
    - ports:
        - {protocol: TCP, port: 8081}
    - ports:
        - {protocol: TCP, port: 8000}
      {{- with $policy.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if $hasWebhook }}
    # The API server calls any replica, which passes the eviction on to the leader.
    - ports:
        - {protocol: TCP, port: {{ include "unmoor.webhookPort" . }}}
      {{- with $policy.webhookFrom }}
      from: {{- append . $replicas | toYaml | nindent 8 }}
      {{- end }}
    {{- end }}
  {{- with $policy.egress }}
  egress:
    # DNS may be served by pods, by a cache on the node or by the cloud.
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
    {{- if $hasWebhook }}
    - ports:
        - {protocol: TCP, port: {{ include "unmoor.webhookPort" $ }}}
      to: {{- list $replicas | toYaml | nindent 8 }}
    {{- end }}
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
