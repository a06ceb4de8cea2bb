# Two Machines in one zone, with the out-of-service automation enabled.
apiVersion: v1
kind: ConfigMap
metadata: {name: karpenter-global-settings, namespace: karpenter}
data:
  aws.clusterName: sim
  unmoor.outOfService: "true"
---
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata: {name: general}
spec:
  providerRef: {name: default}
  limits:
    resources: {cpu: "4"} # no third machine
---
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-1
  labels: {karpenter.sh/provisioner-name: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  machineTemplateRef: {name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
---
apiVersion: karpenter.sh/v1alpha5
kind: Machine
metadata:
  name: general-2
  labels: {karpenter.sh/provisioner-name: general}
  annotations: {unmoor.dev/managed-by: sim}
spec:
  machineTemplateRef: {name: default}
  requirements:
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large]}
    - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
