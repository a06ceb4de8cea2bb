# Six pods with a PDB that allows one eviction at a time.
apiVersion: v1
kind: Namespace
metadata:
  name: shop
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cart
  namespace: shop
spec:
  replicas: 6
  selector:
    matchLabels:
      app: cart
  template:
    metadata:
      labels:
        app: cart
      annotations:
        sim.unmoor.dev/stop-seconds: "8" # how long its containers take to stop in the simulation
    spec:
      terminationGracePeriodSeconds: 20
      nodeSelector:
        karpenter.sh/nodepool: general
      containers:
        - name: cart
          image: registry.example/shop/cart:1.4
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cart
  namespace: shop
spec:
  minAvailable: 5
  selector:
    matchLabels:
      app: cart
