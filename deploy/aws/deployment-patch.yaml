# Switches ../deployment.yaml to AWS. The cluster name comes from settings.yaml.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: unmoor
  namespace: karpenter
spec:
  template:
    spec:
      nodeSelector:
        kubernetes.io/os: linux
      containers:
        - name: unmoor
          args:
            - run
            - --wait-for-setup
            - --cloud=aws
          env:
            - name: AWS_REGION
              value: us-east-1 # the cluster's region
            # Without Pod Identity or IRSA, fail instead of using the role of the pod's node.
            - name: AWS_EC2_METADATA_DISABLED
              value: "true"
