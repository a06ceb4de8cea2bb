# Four NodeClaims in three zones. unmoor manages only those annotated with its cluster name.
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: general-a-1
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
---
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: general-a-2
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
---
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: general-b-1
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1b]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
---
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: general-c-1
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1c]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
