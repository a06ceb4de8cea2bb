{{- /* It exists even when empty: deleting it would leave the last settings in effect. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote .Values.settingsName }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "unmoor.label" . | nindent 4 }}
{{- $commitments := empty .Values.commitments | ternary (dict) (dict "unmoor.commitments" .Values.commitments) }}
{{- with merge $commitments .Values.settings }}
data:
  {{- range $key, $value := . }}
  {{ $key }}: {{ kindIs "string" $value | ternary $value (toJson $value) | toJson }}
  {{- end }}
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
