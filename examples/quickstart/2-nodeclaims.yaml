# One NodeClaim in each of three zones, and a larger one for batch work. unmoor manages only
# NodeClaims annotated with its cluster name.
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: general-a
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: quickstart}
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
  name: general-b
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: quickstart}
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
  name: general-c
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: quickstart}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1c]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
---
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: batch-1
  labels: {karpenter.sh/nodepool: batch}
  annotations: {unmoor.dev/managed-by: quickstart}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [c6i.xlarge]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
