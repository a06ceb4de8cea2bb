# A thumbnail service that scales down in the evening, so that its nodes are consolidated.
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata:
  name: gallery
spec:
  requirements:
    - key: karpenter.k8s.aws/instance-cpu
      operator: Lt
      values: ["5"]
  taints:
    - key: dedicated
      value: gallery
      effect: NoSchedule
  consolidation:
    enabled: true
  providerRef:
    name: default
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gallery
  namespace: shop
  annotations:
    sim.unmoor.dev/evening-replicas: "3" # the demo scales it to this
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
        karpenter.sh/provisioner-name: gallery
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
