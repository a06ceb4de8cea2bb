# The demo publishes a newer image, and the drifted nodes are replaced within each NodePool's budget.
apiVersion: karpenter.k8s.aws/v1
kind: EC2NodeClass
metadata:
  name: default
  annotations:
    sim.unmoor.dev/evening-image: ami-al2023-2 # the newer image
spec:
  role: node
  amiSelectorTerms:
    - alias: al2023@latest
  subnetSelectorTerms:
    - tags: {team: shop}
  securityGroupSelectorTerms:
    - tags: {team: shop}
