# Four Machines in three zones. unmoor manages only Machines annotated with its cluster name.
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-a-1
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: sim
spec:
  machineTemplateRef:
    name: default
  requirements:
    - key: topology.kubernetes.io/zone
      operator: In
      values: [us-east-1a]
    - key: node.kubernetes.io/instance-type
      operator: In
      values: [m5.large]
    - key: karpenter.sh/capacity-type
      operator: In
      values: [on-demand]
---
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-a-2
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: sim
spec:
  machineTemplateRef:
    name: default
  requirements:
    - key: topology.kubernetes.io/zone
      operator: In
      values: [us-east-1a]
    - key: node.kubernetes.io/instance-type
      operator: In
      values: [m5.large]
    - key: karpenter.sh/capacity-type
      operator: In
      values: [on-demand]
---
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-b-1
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: sim
spec:
  machineTemplateRef:
    name: default
  requirements:
    - key: topology.kubernetes.io/zone
      operator: In
      values: [us-east-1b]
    - key: node.kubernetes.io/instance-type
      operator: In
      values: [m5.large]
    - key: karpenter.sh/capacity-type
      operator: In
      values: [on-demand]
---
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-c-1
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: sim
spec:
  machineTemplateRef:
    name: default
  requirements:
    - key: topology.kubernetes.io/zone
      operator: In
      values: [us-east-1c]
    - key: node.kubernetes.io/instance-type
      operator: In
      values: [m5.large]
    - key: karpenter.sh/capacity-type
      operator: In
      values: [on-demand]
