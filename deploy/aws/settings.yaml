# Settings for `unmoor run --cloud aws`. The values are outputs of the stack that `unmoor infra aws` prints.
apiVersion: v1
kind: ConfigMap
metadata:
  name: karpenter-global-settings
  namespace: karpenter
  labels:
    app.kubernetes.io/name: unmoor
data:
  aws.clusterName: CHANGE-ME # output ClusterName
  aws.defaultInstanceProfile: CHANGE-ME # output DefaultInstanceProfile
  aws.interruptionQueueName: CHANGE-ME # output InterruptionQueueName
