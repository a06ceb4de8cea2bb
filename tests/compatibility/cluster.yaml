# The input of pin.py. Between them the Provisioners set most fields that the drift hashes cover.
apiVersion: v1
kind: ConfigMap
metadata: {name: karpenter-global-settings, namespace: karpenter}
data: {aws.clusterName: pinned}
---
apiVersion: karpenter.k8s.aws/v1alpha1
kind: AWSNodeTemplate
metadata: {name: minimal}
spec:
  subnetSelector: {team: "*"}
  securityGroupSelector: {team: "*"}
---
apiVersion: karpenter.k8s.aws/v1alpha1
kind: AWSNodeTemplate
metadata: {name: full}
spec:
  amiFamily: Bottlerocket
  userData: "[settings.kubernetes]\nregistry-qps = 20\n"
  context: example
  instanceProfile: nodes
  tags: {team: shop}
  detailedMonitoring: true
  metadataOptions: {httpEndpoint: enabled, httpProtocolIPv6: disabled, httpPutResponseHopLimit: 1, httpTokens: required}
  blockDeviceMappings:
    - deviceName: /dev/xvdb
      ebs: {volumeSize: 50Gi, volumeType: gp3, iops: 3000, throughput: 125, encrypted: true, deleteOnTermination: true}
  subnetSelector: {team: "*"}
  securityGroupSelector: {team: "*"}
---
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata: {name: web}
spec:
  providerRef: {name: minimal}
  requirements:
    - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.large, m5.4xlarge]}
    - {key: topology.kubernetes.io/zone, operator: In, values: [us-east-1a]}
---
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata: {name: full}
spec:
  providerRef: {name: full}
  labels: {team: shop}
  annotations: {example.com/owner: shop}
  taints: [{key: example.com/dedicated, value: shop, effect: NoSchedule}]
  startupTaints: [{key: node.kubernetes.io/not-ready, effect: NoSchedule}]
  limits: {resources: {cpu: "100"}}
  kubeletConfiguration:
    clusterDNS: [10.0.0.10]
    containerRuntime: containerd
    maxPods: 20
    podsPerCore: 10
    systemReserved: {cpu: 100m}
    kubeReserved: {memory: 1Gi}
    evictionHard: {memory.available: 5%}
    evictionSoft: {memory.available: 10%}
    evictionSoftGracePeriod: {memory.available: 1m}
    evictionMaxPodGracePeriod: 60
    imageGCHighThresholdPercent: 85
    imageGCLowThresholdPercent: 80
    cpuCFSQuota: true
---
apiVersion: karpenter.k8s.aws/v1alpha1
kind: AWSNodeTemplate
metadata: {name: custom}
spec:
  launchTemplate: custom
  subnetSelector: {team: "*"}
---
apiVersion: karpenter.sh/v1alpha5
kind: Provisioner
metadata: {name: custom}
spec:
  providerRef: {name: custom}
