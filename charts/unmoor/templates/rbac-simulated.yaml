{{- if eq (include "unmoor.cloud" .) "simulated" }}
{{- $name := printf "%s-simulated-cloud" .Release.Name -}}
# Extra permissions for `unmoor run --cloud simulated`, whose instances are API objects.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
rules:
  - apiGroups: [sim.unmoor.dev]
    resources: [instances]
    verbs: [get, list, watch{{ if not .Values.observe }}, create, patch{{ end }}]
---
{{ include "unmoor.binding" (list . $name "") }}
---
# The ConfigMap that describes the simulated account.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: kube-system
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [unmoor-sim-cloud]
    verbs: [get]
---
{{ include "unmoor.binding" (list . $name "kube-system") }}
{{- end }}
