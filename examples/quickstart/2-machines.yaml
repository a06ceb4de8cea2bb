# One Machine in each of three zones, and a larger one for batch work. unmoor manages only Machines
# annotated with its cluster name.
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-a
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: quickstart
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
  name: general-b
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: quickstart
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
  name: general-c
  labels:
    karpenter.sh/provisioner-name: general
  annotations:
    unmoor.dev/managed-by: quickstart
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
---
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: batch-1
  labels:
    karpenter.sh/provisioner-name: batch
  annotations:
    unmoor.dev/managed-by: quickstart
spec:
  machineTemplateRef:
    name: default
  requirements:
    - key: topology.kubernetes.io/zone
      operator: In
      values: [us-east-1a]
    - key: node.kubernetes.io/instance-type
      operator: In
      values: [c6i.xlarge]
    - key: karpenter.sh/capacity-type
      operator: In
      values: [on-demand]
