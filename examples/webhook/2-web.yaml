# Without the webhook, a drain of node-1 would take this only replica down until the next is ready.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: default
spec:
  replicas: 1
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
      annotations: {sim.unmoor.dev/start-seconds: "10"}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions:
                  - {key: kubernetes.io/hostname, operator: In, values: [node-1]}
      containers:
        - name: web
          image: registry.example/shop/web:2.3
          resources:
            requests: {cpu: 500m, memory: 512Mi}
