{{- /* Prometheus names the job after this Service. */ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
  labels:
    {{- include "unmoor.label" . | nindent 4 }}
spec:
  selector:
    {{- include "unmoor.label" . | nindent 4 }}
  ports:
    - name: metrics
      port: 8000
      targetPort: metrics
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
  labels: {{ toJson .Values.serviceMonitor.labels }}
spec:
  selector:
    matchLabels:
      {{- include "unmoor.label" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "unmoor.metadata" . | nindent 2 }}
  labels: {{ toJson .Values.prometheusRule.labels }}
spec:
  {{- $selector := printf "job=%q, namespace=%q" .Release.Name .Release.Namespace }}
  {{- .Files.Get "files/alerts.yaml" | replace `job="unmoor"` $selector | trim | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels: {{ toJson .Values.dashboard.labels }}
data:
  unmoor.json: | {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
