# A Provisioner whose nodes stay until they are deleted. Set ttlSecondsAfterEmpty to remove empty ones.
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata:
  name: general
spec:
  providerRef:
    name: default
