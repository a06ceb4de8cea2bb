# Rendered from charts/unmoor by `make manifests`. See docs/adopt/install.md.
# GKE admits a critical priority only in a namespace whose quota covers it.
# This one limits nothing, since other critical pods may share the namespace.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: unmoor-critical-pods
  namespace: karpenter
spec:
  hard:
    pods: 1G
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: ["system-cluster-critical"]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: unmoor
  namespace: karpenter
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: unmoor
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: unmoor
  namespace: karpenter
---
apiVersion: v1
kind: Secret
metadata:
  name: unmoor-webhook
  namespace: karpenter
type: Opaque
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: "karpenter-global-settings"
  namespace: karpenter
  labels:
    app.kubernetes.io/name: unmoor
data: {}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: unmoor-surge
rules:
  # These show whether a pod can surge.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # The policy below confines both. Some API servers let only those who may delete a pod change its owners.
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: unmoor-webhook
rules:
  # The policy below confines the patch.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [unmoor-webhook]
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
  # This shows whether a second installation runs in another namespace.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [unmoor-webhook]
    verbs: [list]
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
  # The start of a wait is stored on the node.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [patch]
  # unmoor ends a surge itself if the client has given up.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: unmoor-surge
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: unmoor-surge
subjects:
  - kind: ServiceAccount
    name: unmoor
    namespace: karpenter
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: unmoor-webhook
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: unmoor-webhook
subjects:
  - kind: ServiceAccount
    name: unmoor
    namespace: karpenter
---
# The settings, the daily record and the leader election Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: unmoor
  namespace: karpenter
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: ["karpenter-global-settings"]
    verbs: [get, list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [unmoor-webhook, unmoor-observe]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: unmoor-webhook
  namespace: karpenter
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [unmoor-webhook]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: unmoor
  namespace: karpenter
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: unmoor
subjects:
  - kind: ServiceAccount
    name: unmoor
    namespace: karpenter
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: unmoor-webhook
  namespace: karpenter
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: unmoor-webhook
subjects:
  - kind: ServiceAccount
    name: unmoor
    namespace: karpenter
---
apiVersion: v1
kind: Service
metadata:
  name: unmoor
  namespace: karpenter
  labels:
    app.kubernetes.io/name: unmoor
spec:
  selector:
    app.kubernetes.io/name: unmoor
  ports:
    - name: metrics
      port: 8000
      targetPort: metrics
---
apiVersion: v1
kind: Service
metadata:
  name: unmoor-webhook
  namespace: karpenter
spec:
  selector:
    app.kubernetes.io/name: unmoor
  ports:
    - name: webhook
      port: 443
      targetPort: webhook
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: unmoor
  namespace: karpenter
  labels:
    app.kubernetes.io/name: unmoor
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # With as many nodes as replicas, an additional pod could not be scheduled.
      maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: unmoor
  template:
    metadata:
      labels:
        app.kubernetes.io/name: unmoor
    spec:
      serviceAccountName: unmoor
      priorityClassName: "system-cluster-critical"
      # Shutdown takes less than two seconds.
      terminationGracePeriodSeconds: 20
      # As PID 1, unmoor would miss a SIGTERM that arrives while the interpreter starts.
      shareProcessNamespace: true
      securityContext:
        # The image names its user. OpenShift assigns another, and rejects one that is set here.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: CriticalAddonsOnly
          operator: Exists
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: unmoor
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: unmoor
      containers:
        - name: unmoor
          image: "unmoor:0.11.0"
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --wait-for-setup
            - --mode=webhook
            - --webhook
            - --webhook-name=unmoor-webhook
            - --webhook-port=9443
          env:
            # The other replica passes evictions on to the leader at this address.
            - name: POD_IP
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: status.podIP
            # Private keys pass through a temporary file, and this is the pod's own volume in memory.
            # With an emptyDir, `kubectl drain` would refuse the node without --delete-emptydir-data.
            - name: TMPDIR
              value: /dev/shm
          ports:
            - name: metrics
              containerPort: 8000
            - name: health
              containerPort: 8081
            - name: webhook
              containerPort: 9443
          # The webhook fails open, so it must answer until its Service no longer leads to this pod.
          lifecycle:
            preStop:
              sleep:
                seconds: 10
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 400m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
# The controller writes caBundle and the Secret's data. They are left out here, so that Helm, Argo CD
# and Flux see no drift. For the same reason, the defaults inside lists are spelled out.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: unmoor-webhook
  annotations:
    # Otherwise AKS rewrites namespaceSelector, which conflicts with server-side apply.
    admissions.enforcer/disabled: "true"
webhooks:
  - name: evictions.unmoor.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: unmoor-webhook
        namespace: karpenter
        path: /evictions
        port: 443
    # An outage of unmoor must not block drains.
    failurePolicy: Ignore
    matchPolicy: Equivalent
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: ["kube-node-lease"]
        - key: unmoor.dev/webhook
          operator: NotIn
          values: ["false"]
    matchConditions:
      # An Eviction lacks the labels of its pod. These are the characters of generated names.
      - name: is-not-a-pod-of-unmoor
        expression: >-
          request.namespace != 'karpenter' ||
          !request.name.matches('^unmoor-[-bcdfghjklmnpqrstvwxz2456789]+$')
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods/eviction]
        scope: Namespaced
    sideEffects: NoneOnDryRun
    timeoutSeconds: 10
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: unmoor-surge
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE, DELETE]
        resources: [pods]
        scope: Namespaced
  matchConditions:
    - name: is-unmoor
      expression: request.userInfo.username == 'system:serviceaccount:karpenter:unmoor'
  variables:
    - name: newLabels
      expression: "object.metadata.?labels.orValue({})"
    - name: newAnnotations
      expression: "object.metadata.?annotations.orValue({})"
    - name: newOwners
      expression: "object.metadata.?ownerReferences.orValue([])"
    - name: newCost
      expression: "variables.newAnnotations[?'controller.kubernetes.io/pod-deletion-cost'].orValue('')"
    - name: newSafeToEvict
      expression: "variables.newAnnotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict'].orValue('')"
    - name: oldLabels
      expression: "oldObject.metadata.?labels.orValue({})"
    - name: oldAnnotations
      expression: "oldObject.metadata.?annotations.orValue({})"
    - name: oldOwners
      expression: "oldObject.metadata.?ownerReferences.orValue([])"
    - name: oldCost
      expression: "variables.oldAnnotations[?'controller.kubernetes.io/pod-deletion-cost'].orValue('')"
    - name: oldSafeToEvict
      expression: "variables.oldAnnotations[?'cluster-autoscaler.kubernetes.io/safe-to-evict'].orValue('')"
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
    - message: "unmoor may change only the annotations ['unmoor.dev/surge-hash', 'unmoor.dev/surge-since', 'unmoor.dev/surge-replicas', 'unmoor.dev/surge-deletion-cost', 'unmoor.dev/surge-safe-to-evict', 'unmoor.dev/surge-target', 'unmoor.dev/surge-for-autoscaler', 'unmoor.dev/surge-kept-out', 'controller.kubernetes.io/pod-deletion-cost', 'cluster-autoscaler.kubernetes.io/safe-to-evict', 'security.openshift.io/validated-scc-subject-type']"
      expression: >-
        variables.newAnnotations.all(key, key in ['unmoor.dev/surge-hash', 'unmoor.dev/surge-since', 'unmoor.dev/surge-replicas', 'unmoor.dev/surge-deletion-cost', 'unmoor.dev/surge-safe-to-evict', 'unmoor.dev/surge-target', 'unmoor.dev/surge-for-autoscaler', 'unmoor.dev/surge-kept-out', 'controller.kubernetes.io/pod-deletion-cost', 'cluster-autoscaler.kubernetes.io/safe-to-evict', 'security.openshift.io/validated-scc-subject-type'] ||
          (key in variables.oldAnnotations && variables.oldAnnotations[key] == variables.newAnnotations[key])) &&
        variables.oldAnnotations.all(key, key in ['unmoor.dev/surge-hash', 'unmoor.dev/surge-since', 'unmoor.dev/surge-replicas', 'unmoor.dev/surge-deletion-cost', 'unmoor.dev/surge-safe-to-evict', 'unmoor.dev/surge-target', 'unmoor.dev/surge-for-autoscaler', 'unmoor.dev/surge-kept-out', 'controller.kubernetes.io/pod-deletion-cost', 'cluster-autoscaler.kubernetes.io/safe-to-evict', 'security.openshift.io/validated-scc-subject-type'] || key in variables.newAnnotations)
    - message: "unmoor may change only the labels ['pod-template-hash', 'unmoor.dev/surging']"
      expression: >-
        variables.newLabels.all(key, key in ['pod-template-hash', 'unmoor.dev/surging'] ||
          (key in variables.oldLabels && variables.oldLabels[key] == variables.newLabels[key])) &&
        variables.oldLabels.all(key, key in ['pod-template-hash', 'unmoor.dev/surging'] || key in variables.newLabels)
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
# A webhook with other rules or another address could read any write, including those of Secrets.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: unmoor-webhook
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
      expression: request.userInfo.username == 'system:serviceaccount:karpenter:unmoor'
  validations:
    - message: unmoor may change only the caBundle of its webhook
      expression: >-
        object.metadata.?labels == oldObject.metadata.?labels &&
        object.metadata.?annotations == oldObject.metadata.?annotations &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        has(object.webhooks) && size(object.webhooks) == 1 && size(oldObject.webhooks) == 1 &&
        object.webhooks[0].?admissionReviewVersions == oldObject.webhooks[0].?admissionReviewVersions &&
        object.webhooks[0].?clientConfig.?service == oldObject.webhooks[0].?clientConfig.?service &&
        object.webhooks[0].?clientConfig.?url == oldObject.webhooks[0].?clientConfig.?url &&
        object.webhooks[0].?failurePolicy == oldObject.webhooks[0].?failurePolicy &&
        object.webhooks[0].?matchConditions == oldObject.webhooks[0].?matchConditions &&
        object.webhooks[0].?matchPolicy == oldObject.webhooks[0].?matchPolicy &&
        object.webhooks[0].?namespaceSelector == oldObject.webhooks[0].?namespaceSelector &&
        object.webhooks[0].?objectSelector == oldObject.webhooks[0].?objectSelector &&
        object.webhooks[0].?rules == oldObject.webhooks[0].?rules &&
        object.webhooks[0].?sideEffects == oldObject.webhooks[0].?sideEffects &&
        object.webhooks[0].?timeoutSeconds == oldObject.webhooks[0].?timeoutSeconds &&
        object.webhooks[0].name == oldObject.webhooks[0].name
---
# Otherwise a patch could remove a node's pods with a taint, or the node with an owner reference.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: unmoor-webhook-nodes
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
      expression: request.userInfo.username == 'system:serviceaccount:karpenter:unmoor'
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
        object.metadata.?labels == oldObject.metadata.?labels &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        object.metadata.?generateName == oldObject.metadata.?generateName &&
        variables.newAnnotations.all(key, key in variables.ownKeys ||
          (key in variables.oldAnnotations && variables.oldAnnotations[key] == variables.newAnnotations[key])) &&
        variables.oldAnnotations.all(key, key in variables.ownKeys || key in variables.newAnnotations)
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: unmoor-surge
spec:
  policyName: unmoor-surge
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: unmoor-webhook
spec:
  policyName: unmoor-webhook
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: unmoor-webhook-nodes
spec:
  policyName: unmoor-webhook-nodes
  validationActions: [Deny]
