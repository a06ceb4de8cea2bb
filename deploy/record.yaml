# Rendered from charts/unmoor by `make manifests`. See docs/adopt/install.md.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: unmoor-record
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [configmaps]
        scope: Namespaced
  matchConditions:
    - name: is-unmoor
      expression: request.userInfo.username == 'system:serviceaccount:karpenter:unmoor'
  validations:
    - message: unmoor may create only the ConfigMap unmoor-record
      expression: object.metadata.name == 'unmoor-record'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: unmoor-record
spec:
  policyName: unmoor-record
  validationActions: [Deny]
