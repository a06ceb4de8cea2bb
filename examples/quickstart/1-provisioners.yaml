# Nodes of "general" stay until they are deleted. Nodes of "batch" are removed after 30 seconds empty.
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata:
  name: general
spec:
  providerRef:
    name: default
---
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata:
  name: batch
spec:
  ttlSecondsAfterEmpty: 30
  providerRef:
    name: default
