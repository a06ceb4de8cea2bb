# "cart" is spread over zones, with a PDB that allows one eviction at a time. "search" has one pod per node.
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
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app: cart
      containers:
        - name: cart
          image: registry.example/shop/cart:1.4
          resources:
            requests:
              cpu: 750m
              memory: 512Mi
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
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: search
  namespace: shop
spec:
  replicas: 3
  selector:
    matchLabels:
      app: search
  template:
    metadata:
      labels:
        app: search
    spec:
      nodeSelector:
        karpenter.sh/nodepool: general
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: search
      containers:
        - name: search
          image: registry.example/shop/search:2.0
          resources:
            requests:
              cpu: 250m
              memory: 5Gi
