# The node template. The demo publishes a newer image, and the drifted nodes are replaced one at a time.
apiVersion: karpenter.k8s.aws/v1alpha1
kind: AWSNodeTemplate
metadata:
  name: default
  annotations:
    sim.unmoor.dev/evening-image: ami-al2-2 # the newer image
spec:
  amiFamily: AL2
  subnetSelector:
    team: shop
  securityGroupSelector:
    team: shop
