{{- if include "unmoor.hasWebhook" . }}
{{- $name := printf "%s-webhook" .Release.Name }}
{{- $user := printf "system:serviceaccount:%s:%s" .Release.Namespace .Release.Name -}}
# The controller writes caBundle and the Secret's data. They are left out here, so that Helm, Argo CD
# and Flux see no drift. For the same reason, the defaults inside lists are spelled out.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ $name }}
  annotations:
    # Otherwise AKS rewrites namespaceSelector, which conflicts with server-side apply.
    admissions.enforcer/disabled: "true"
webhooks:
  - name: evictions.unmoor.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: {{ $name }}
        namespace: {{ .Release.Namespace }}
        path: /evictions
        port: 443
    # An outage of unmoor must not block drains.
    failurePolicy: Ignore
    matchPolicy: Equivalent
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: {{ concat (list "kube-node-lease") ((.Values.webhook).excludedNamespaces | default list) | uniq | toJson }}
        - key: unmoor.dev/webhook
          operator: NotIn
          values: ["false"]
    matchConditions:
      # An Eviction lacks the labels of its pod. These are the characters of generated names.
      - name: is-not-a-pod-of-unmoor
        expression: >-
          request.namespace != '{{ .Release.Namespace }}' ||
          !request.name.matches('^{{ .Release.Name }}-[-bcdfghjklmnpqrstvwxz2456789]+$')
      {{- with (.Values.webhook).exemptUsers }}
      - name: is-not-an-exempt-user
        expression: {{ printf "!(request.userInfo.username in %s)" (toJson .) | toJson }}
      {{- end }}
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods/eviction]
        scope: Namespaced
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
type: Opaque
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    {{- include "unmoor.label" . | nindent 4 }}
  ports:
    - name: webhook
      port: 443
      targetPort: webhook
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
---
{{ include "unmoor.binding" (list . $name .Release.Namespace) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
rules:
  # The policy below confines the patch.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
  # The self-check is a dry run for a pod of this name.
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: [unmoor-webhook-check]
    verbs: [create]
  # Karpenter announces a spot warning only with an event.
  - apiGroups: [""]
    resources: [events]
    verbs: [list, watch]
  {{- if eq .Values.mode "webhook" }}
  # This shows whether a second installation runs in another namespace.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [unmoor-webhook]
    verbs: [list]
  {{- end }}
  {{- if has .Values.mode (list "webhook" "rescue") }}
  # The roles of the other modes already have the rest.
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [namespaces, services, persistentvolumeclaims, persistentvolumes]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [deployments, replicasets, statefulsets, daemonsets]
    verbs: [list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # A cluster need not have these three kinds.
  - apiGroups: [argoproj.io]
    resources: [rollouts]
    verbs: [list, watch]
  - apiGroups: [scheduling.k8s.io, scheduling.x-k8s.io, scheduling.volcano.sh]
    resources: [podgroups]
    verbs: [list, watch]
  - apiGroups: [karpenter.sh]
    resources: [nodeclaims]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, create, patch]
  {{- if not .Values.observe }}
  # The start of a wait is stored on the node.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
  # unmoor ends a surge itself if the client has given up.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  {{- end }}
  {{- end }}
---
{{ include "unmoor.binding" (list . $name "") }}
---
# A webhook with other rules or another address could read any write, including those of Secrets.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [admissionregistration.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [validatingwebhookconfigurations]
        scope: Cluster
  matchConditions:
    - name: is-unmoor
      expression: request.userInfo.username == '{{ $user }}'
  validations:
    - message: unmoor may change only the caBundle of its webhook
      expression: >-
        {{- range list "labels" "annotations" "finalizers" "ownerReferences" }}
        object.metadata.?{{ . }} == oldObject.metadata.?{{ . }} &&
        {{- end }}
        has(object.webhooks) && size(object.webhooks) == 1 && size(oldObject.webhooks) == 1 &&
        {{- range list "admissionReviewVersions" "clientConfig.?service" "clientConfig.?url" "failurePolicy" "matchConditions"
          "matchPolicy" "namespaceSelector" "objectSelector" "rules" "sideEffects" "timeoutSeconds" }}
        object.webhooks[0].?{{ . }} == oldObject.webhooks[0].?{{ . }} &&
        {{- end }}
        object.webhooks[0].name == oldObject.webhooks[0].name
---
{{ include "unmoor.policyBinding" $name }}
{{- if and (eq .Values.mode "webhook") (not .Values.observe) }}
---
# Otherwise a patch could remove a node's pods with a taint, or the node with an owner reference.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-nodes
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [nodes]
        scope: Cluster
  matchConditions:
    - name: is-unmoor
      expression: request.userInfo.username == '{{ $user }}'
  variables:
    - name: newAnnotations
      expression: object.metadata.?annotations.orValue({})
    - name: oldAnnotations
      expression: oldObject.metadata.?annotations.orValue({})
    - name: ownKeys
      expression: "['unmoor.dev/waiting-for', 'unmoor.dev/waiting-since', 'unmoor.dev/held-since', 'unmoor.dev/held-workloads']"
  validations:
    - message: unmoor may change only the annotation unmoor.dev/waiting-for of a node, and those that it replaces
      expression: >-
        object.spec == oldObject.spec &&
        {{- range list "labels" "finalizers" "ownerReferences" "generateName" }}
        object.metadata.?{{ . }} == oldObject.metadata.?{{ . }} &&
        {{- end }}
        variables.newAnnotations.all(key, key in variables.ownKeys ||
          (key in variables.oldAnnotations && variables.oldAnnotations[key] == variables.newAnnotations[key])) &&
        variables.oldAnnotations.all(key, key in variables.ownKeys || key in variables.newAnnotations)
---
{{ include "unmoor.policyBinding" (printf "%s-nodes" $name) }}
{{- end }}
{{- end }}
