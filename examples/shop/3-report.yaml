# A job that keeps a batch node busy for two minutes; then that node is empty.
apiVersion: batch/v1
kind: Job
metadata:
  name: report
  namespace: shop
spec:
  template:
    metadata:
      labels:
        job: report
      annotations:
        sim.unmoor.dev/run-seconds: "120"
    spec:
      restartPolicy: Never
      nodeSelector:
        karpenter.sh/nodepool: batch
      containers:
        - name: report
          image: registry.example/shop/report:1.0
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
