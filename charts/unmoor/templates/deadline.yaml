{{- /* A policy sees only the pod and the request, so it cannot check the node's deadline or the pod's PDB. */ -}}
{{- if and (eq .Values.mode "beside") (not .Values.observe) (.Values.deadline).deletePods (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- $name := printf "%s-deadline" .Release.Name -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [pods]
        scope: Namespaced
  matchConditions:
    - name: is-unmoor
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ .Release.Name }}'
  variables:
    - name: own
      expression: oldObject.spec.terminationGracePeriodSeconds
    - name: requested
      expression: request.options.?gracePeriodSeconds.orValue(variables.own)
  validations:
    - message: unmoor may delete a pod only with its own grace period, or with one of at least 60 seconds
      expression: variables.requested >= variables.own || variables.requested >= 60
---
{{ include "unmoor.policyBinding" $name }}
{{- end }}
