# A worker on spot capacity. The demo scales it up, and the cloud then reclaims its node. The
# replacement is launched at once, and the pods keep running until it is ready.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mailer
  namespace: shop
  annotations:
    sim.unmoor.dev/evening-spot-interruption: "2" # replicas during the interruption
spec:
  replicas: 0
  selector:
    matchLabels:
      app: mailer
  template:
    metadata:
      labels:
        app: mailer
    spec:
      terminationGracePeriodSeconds: 15
      nodeSelector:
        karpenter.sh/nodepool: batch
      containers:
        - name: mailer
          image: registry.example/shop/mailer:1.2
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
