{{- $enabled := (.Values.surge).enabled }}
{{- if not (kindIs "bool" $enabled) }}
{{- /* Only an adoption turns surges on by default, and only from 1.30 can a policy confine the permission. */}}
{{- $enabled = and (eq .Values.mode "beside") (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- if or $enabled (include "unmoor.hasWebhook" .) }}
{{- $deletes := or (eq .Values.mode "standalone") (and (eq .Values.mode "beside") (.Values.deadline).deletePods) }}
{{- $name := printf "%s-surge" .Release.Name -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
rules:
  # These show whether a pod can surge.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  {{- if not .Values.observe }}
  # The policy below confines both. Some API servers let only those who may delete a pod change its owners.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch, delete]
  {{- end }}
---
{{ include "unmoor.binding" (list . $name "") }}
{{- if not .Values.observe }}
---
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
        operations: [UPDATE{{ if not $deletes }}, DELETE{{ end }}]
        resources: [pods]
        scope: Namespaced
  matchConditions:
    - name: is-unmoor
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ .Release.Name }}'
  variables:
    {{- range $prefix, $object := dict "new" "object" "old" "oldObject" }}
    - name: {{ $prefix }}Labels
      expression: "{{ $object }}.metadata.?labels.orValue({})"
    - name: {{ $prefix }}Annotations
      expression: "{{ $object }}.metadata.?annotations.orValue({})"
    - name: {{ $prefix }}Owners
      expression: "{{ $object }}.metadata.?ownerReferences.orValue([])"
    - name: {{ $prefix }}Cost
      expression: "variables.{{ $prefix }}Annotations[?'controller.kubernetes.io/pod-deletion-cost'].orValue('')"
    - name: {{ $prefix }}SafeToEvict
      expression: "variables.{{ $prefix }}Annotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict'].orValue('')"
    {{- end }}
    - name: isReleased
      expression: >-
        'unmoor.dev/surging' in variables.newLabels && !('pod-template-hash' in variables.newLabels) &&
        variables.newAnnotations[?'unmoor.dev/surge-hash'].orValue('') != ''
  validations:
    - message: unmoor may not delete pods outside standalone mode
      expression: request.operation != 'DELETE'
    - message: unmoor may change only the metadata that a surge needs
      expression: >-
        object.spec == oldObject.spec &&
        object.metadata.?finalizers.orValue([]) == oldObject.metadata.?finalizers.orValue([]) &&
        object.metadata.?generateName.orValue('') == oldObject.metadata.?generateName.orValue('')
    {{- range $field, $keys := dict "Labels" "['pod-template-hash', 'unmoor.dev/surging']" "Annotations" "['unmoor.dev/surge-hash', 'unmoor.dev/surge-since', 'unmoor.dev/surge-replicas', 'unmoor.dev/surge-deletion-cost', 'unmoor.dev/surge-safe-to-evict', 'unmoor.dev/surge-target', 'unmoor.dev/surge-for-autoscaler', 'unmoor.dev/surge-kept-out', 'controller.kubernetes.io/pod-deletion-cost', 'cluster-autoscaler.kubernetes.io/safe-to-evict', 'security.openshift.io/validated-scc-subject-type']" }}
    - message: "unmoor may change only the {{ lower $field }} {{ $keys }}"
      expression: >-
        variables.new{{ $field }}.all(key, key in {{ $keys }} ||
          (key in variables.old{{ $field }} && variables.old{{ $field }}[key] == variables.new{{ $field }}[key])) &&
        variables.old{{ $field }}.all(key, key in {{ $keys }} || key in variables.new{{ $field }})
    {{- end }}
    - message: unmoor may only move pod-template-hash to the annotation unmoor.dev/surge-hash and back
      expression: >-
        variables.newLabels[?'pod-template-hash'].orValue(variables.newAnnotations[?'unmoor.dev/surge-hash'].orValue('')) ==
        variables.oldLabels[?'pod-template-hash'].orValue(variables.oldAnnotations[?'unmoor.dev/surge-hash'].orValue(''))
    - message: unmoor may only set a pod's deletion cost to the lowest value, or back to the saved one
      expression: >-
        variables.newCost == '-2147483648' || variables.newCost == variables.oldCost ||
        (variables.oldCost == '-2147483648' &&
          variables.newCost == variables.oldAnnotations[?'unmoor.dev/surge-deletion-cost'].orValue(variables.oldCost))
    - message: unmoor may only save a pod's own deletion cost in unmoor.dev/surge-deletion-cost
      expression: >-
        variables.newAnnotations[?'unmoor.dev/surge-deletion-cost'].orValue(variables.oldCost) in
        [variables.oldCost, variables.oldAnnotations[?'unmoor.dev/surge-deletion-cost'].orValue(variables.oldCost)]
    - message: unmoor may only add safe-to-evict to a pod that lacks it, and remove it again
      expression: >-
        variables.newSafeToEvict == variables.oldSafeToEvict ||
        (variables.oldSafeToEvict == '' && variables.newSafeToEvict == 'true' &&
          'unmoor.dev/surge-safe-to-evict' in variables.newAnnotations) ||
        (variables.oldSafeToEvict == 'true' && variables.newSafeToEvict == '' &&
          'unmoor.dev/surge-safe-to-evict' in variables.oldAnnotations)
    # A dry run may drop the ReplicaSet without a release, to find out whether other policies accept a restored pod.
    - message: unmoor may only add or remove a Deployment as an owner, and remove the ReplicaSet of a pod that it releases
      expression: >-
        (variables.newOwners + variables.oldOwners).all(owner,
          (owner in variables.oldOwners && owner in variables.newOwners) ||
          (owner.apiVersion == 'apps/v1' && (owner.kind == 'Deployment' ||
            (owner.kind == 'ReplicaSet' && !(owner in variables.newOwners) &&
              (variables.isReleased || request.?dryRun.orValue(false))))))
    - message: unmoor may only make a Deployment the controller of a pod that it releases
      expression: >-
        variables.isReleased ||
        variables.newOwners.all(owner, owner in variables.oldOwners || !owner.?controller.orValue(false))
---
{{ include "unmoor.policyBinding" $name }}
{{- end }}
{{- end }}
