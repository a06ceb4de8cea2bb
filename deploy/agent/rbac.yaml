# Permissions of `unmoor agent`. Each node has its own user, "unmoor:agent:<node name>", in the group "unmoor:agents".
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: unmoor-agent
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, delete]
  - apiGroups: [""]
    resources: [nodes/status, pods/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: unmoor-agent
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: unmoor-agent}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "unmoor:agents"}
---
# Restricts each agent to its own node, which RBAC cannot do. Needs Kubernetes 1.30 or newer.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: unmoor-agent
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE, DELETE]
        resources: [nodes, nodes/status, pods, pods/status]
  matchConditions:
    - name: agents
      expression: "'unmoor:agents' in request.userInfo.?groups.orValue([])"
  validations:
    - expression: >-
        request.userInfo.username == 'unmoor:agent:' +
        (request.resource.resource == 'nodes' ? request.name : dyn(oldObject.spec).?nodeName.orValue(''))
      message: an agent may change only its own node and the pods on it
      reason: Forbidden
    - expression: object == null || object.metadata.?labels == oldObject.metadata.?labels
      message: an agent may not change labels
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: unmoor-agent
spec:
  policyName: unmoor-agent
  validationActions: [Deny]
