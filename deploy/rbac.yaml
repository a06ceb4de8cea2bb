# Minimal permissions of `unmoor run`. tests/app/test_rbac.py compares them with its actual requests.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: unmoor
  namespace: karpenter
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: unmoor
rules:
  # Nodes are cordoned, tainted, labelled and deleted, and their finalizer is released.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch, patch, delete]
  # Pods go through the Eviction API; delete is for drain deadlines and unmoor.shutdownPodHistoryLimit only.
  # A node's pods are listed again before its instance is terminated.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, create, patch]
  # Pod owners and PDBs.
  - apiGroups: [apps]
    resources: [replicasets, statefulsets, daemonsets]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # Volume attachments of draining nodes, and volume topology.
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments, storageclasses, csinodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims, persistentvolumes]
    verbs: [list, watch]
  # Namespace selectors in pod affinity.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # Provisioner status and the drift hash annotation.
  - apiGroups: [karpenter.sh]
    resources: [provisioners]
    verbs: [get, list, watch, patch]
  - apiGroups: [karpenter.sh]
    resources: [provisioners/status]
    verbs: [patch]
  # The same for node templates.
  - apiGroups: [karpenter.k8s.aws]
    resources: [awsnodetemplates]
    verbs: [get, list, watch, patch]
  - apiGroups: [karpenter.k8s.aws]
    resources: [awsnodetemplates/status]
    verbs: [patch]
  - apiGroups: [karpenter.sh]
    resources: [machines]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [karpenter.sh]
    resources: [machines/status]
    verbs: [patch]
  # Owner references that block their owner's deletion need this where the API server enforces it.
  - apiGroups: [karpenter.sh]
    resources: [machines/finalizers, provisioners/finalizers]
    verbs: [update]
  - apiGroups: [unmoor.dev]
    resources: [disruptions]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [unmoor.dev]
    resources: [disruptions/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: unmoor
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: unmoor
subjects:
  - kind: ServiceAccount
    name: unmoor
    namespace: karpenter
---
# The settings and the leader election Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: unmoor
  namespace: karpenter
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [karpenter-global-settings]
    verbs: [get, list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [unmoor, unmoor-observe]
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
# Leases of nodes that are gone are removed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: unmoor
  namespace: kube-node-lease
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: unmoor
  namespace: kube-node-lease
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: unmoor
subjects:
  - kind: ServiceAccount
    name: unmoor
    namespace: karpenter
