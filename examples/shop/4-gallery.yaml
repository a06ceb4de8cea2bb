# A thumbnail service that scales down in the evening, so that its nodes are consolidated.
apiVersion: karpenter.sh/v1
kind: NodePool
metadata:
  name: gallery
spec:
  template:
    spec:
      nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: default}
      requirements:
        - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
        - {key: kubernetes.io/arch, operator: In, values: [amd64]}
        - {key: karpenter.k8s.aws/instance-category, operator: In, values: [c, m, r]}
        - {key: karpenter.k8s.aws/instance-generation, operator: Gt, values: ["2"]}
        - {key: karpenter.k8s.aws/instance-cpu, operator: Lt, values: ["5"]}
      taints:
        - {key: dedicated, value: gallery, effect: NoSchedule}
  disruption:
    consolidationPolicy: WhenEmptyOrUnderutilized
    consolidateAfter: 0s
    budgets:
      - {nodes: "100%", reasons: [Empty]}
      - {nodes: "1", reasons: [Underutilized, Drifted]}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gallery
  namespace: shop
  annotations:
    sim.unmoor.dev/evening-replicas: "3" # the demo scales it to this
    unmoor.dev/surge: "true" # each new pod is ready before the old one is evicted
spec:
  replicas: 10
  selector:
    matchLabels:
      app: gallery
  template:
    metadata:
      labels:
        app: gallery
    spec:
      nodeSelector:
        karpenter.sh/nodepool: gallery
      tolerations:
        - key: dedicated
          value: gallery
          effect: NoSchedule
      containers:
        - name: gallery
          image: registry.example/shop/gallery:3.1
          resources:
            requests:
              cpu: 1500m
              memory: 1Gi
