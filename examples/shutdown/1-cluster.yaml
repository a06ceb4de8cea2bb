# Two NodeClaims in one zone, with the out-of-service automation enabled.
apiVersion: v1
kind: ConfigMap
metadata: {name: karpenter-global-settings, namespace: karpenter}
data:
  aws.clusterName: sim
  unmoor.outOfService: "true"
---
apiVersion: karpenter.k8s.aws/v1
kind: EC2NodeClass
metadata:
  name: default
spec:
  role: node
  amiSelectorTerms:
    - alias: al2023@latest
  subnetSelectorTerms:
    - tags: {team: shop}
  securityGroupSelectorTerms:
    - tags: {team: shop}
---
apiVersion: karpenter.sh/v1
kind: NodePool
metadata:
  name: general
spec:
  template:
    spec:
      nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
      requirements:
        - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
        - {key: kubernetes.io/arch, operator: In, values: [amd64]}
        - {key: karpenter.k8s.aws/instance-category, operator: In, values: [c, m, r]}
        - {key: karpenter.k8s.aws/instance-generation, operator: Gt, values: ["2"]}
  disruption:
    consolidateAfter: Never
  limits: {cpu: "4"} # no third node
---
apiVersion: karpenter.sh/v1
kind: NodeClaim
metadata:
  name: general-1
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
  name: general-2
  labels: {karpenter.sh/nodepool: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
