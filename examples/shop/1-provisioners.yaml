# Nodes of "general" stay until they are deleted. Nodes of "batch" are removed after 30 seconds empty.
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata:
  name: general
spec:
  requirements:
    - key: topology.kubernetes.io/zone
      operator: In
      values: [us-east-1a, us-east-1b, us-east-1c]
  providerRef:
    name: default
---
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata:
  name: batch
spec:
  requirements:
    - key: karpenter.sh/capacity-type
      operator: In
      values: [spot]
  ttlSecondsAfterEmpty: 30
  providerRef:
    name: default
