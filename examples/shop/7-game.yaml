# A game server that must not be interrupted, on a node that expires after three minutes. The node stays
# until the demo removes the pod's annotation.
apiVersion: karpenter.sh/v1
kind: NodePool
metadata:
  name: game
spec:
  template:
    spec:
      nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
      expireAfter: 3m
      requirements:
        - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
        - {key: node.kubernetes.io/instance-type, operator: In, values: [c6a.large]}
  disruption:
    consolidateAfter: Never
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: game
  namespace: shop
  annotations:
    sim.unmoor.dev/evening-expiration: "1" # the demo scales it to this
spec:
  replicas: 0
  selector:
    matchLabels:
      app: game
  template:
    metadata:
      labels:
        app: game
      annotations:
        karpenter.sh/do-not-evict: "true" # Karpenter v1 reads only karpenter.sh/do-not-disrupt
    spec:
      nodeSelector:
        karpenter.sh/nodepool: game
      containers:
        - name: game
          image: registry.example/shop/game:1.0
