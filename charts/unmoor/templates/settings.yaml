{{- /* It exists even when empty: deleting it would leave the last settings in effect. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote .Values.settingsName }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "unmoor.label" . | nindent 4 }}
{{- $implied := empty .Values.commitments | ternary (dict) (dict "unmoor.commitments" .Values.commitments) }}
{{- if and (eq .Values.mode "rescue") (not (hasKey (.Values.settings | default dict) "unmoor.outOfService")) }}
  {{- $_ := set $implied "unmoor.outOfService" "true" }}
{{- end }}
{{- if (.Values.deadline).deletePods }}
  {{- $_ := set $implied "unmoor.deadlineDeletesPods" "true" }}
{{- end }}
{{- with merge $implied .Values.settings }}
data:
  {{- range $key, $value := . }}
  {{ $key }}: {{ kindIs "string" $value | ternary $value (toJson $value) | toJson }}
  {{- end }}
{{- else }}
{{- /* Without the field, a client-side upgrade would also remove the key of `unmoor pause`. */}}
data: {}
{{- end }}
{{- with .Values.prices }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-prices
  namespace: {{ $.Release.Namespace }}
data:
  prices.json: {{ toJson . | quote }}
{{- end }}
