# The input of clusters.py. Between them the pools set most fields that the drift hashes cover.
apiVersion: karpenter.k8s.aws/v1
kind: EC2NodeClass
metadata: {name: minimal}
spec:
  role: nodes
  amiSelectorTerms: [{alias: al2023@latest}]
  subnetSelectorTerms: [{tags: {team: "*"}}]
  securityGroupSelectorTerms: [{tags: {team: "*"}}]
---
apiVersion: karpenter.sh/v1
kind: NodePool
metadata: {name: default}
spec:
  template:
    spec:
      nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: minimal}
      requirements:
        - {key: node.kubernetes.io/instance-type, operator: In, values: [m5.2xlarge]}
        - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
  disruption: {consolidateAfter: Never, budgets: [{nodes: 100%}]}
---
apiVersion: karpenter.k8s.aws/v1
kind: EC2NodeClass
metadata: {name: full}
spec:
  amiSelectorTerms: [{alias: bottlerocket@latest}]
  userData: "[settings.kubernetes]\nregistry-qps = 20\n"
  context: example
  instanceProfile: nodes
  tags: {team: shop}
  detailedMonitoring: true
  associatePublicIPAddress: false
  instanceStorePolicy: RAID0
  metadataOptions: {httpEndpoint: enabled, httpProtocolIPv6: disabled, httpPutResponseHopLimit: 2, httpTokens: required}
  blockDeviceMappings:
    - deviceName: /dev/xvdb
      rootVolume: true
      ebs: {volumeSize: 50Gi, volumeType: gp3, iops: 3000, throughput: 125, encrypted: true, deleteOnTermination: true}
  subnetSelectorTerms: [{tags: {team: "*"}}]
  securityGroupSelectorTerms: [{tags: {team: "*"}}]
  kubelet:
    clusterDNS: [10.0.0.10]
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
apiVersion: karpenter.sh/v1
kind: NodePool
metadata: {name: full}
spec:
  template:
    metadata:
      labels: {team: shop}
      annotations: {example.com/owner: shop}
    spec:
      nodeClassRef: {group: karpenter.k8s.aws, kind: EC2NodeClass, name: full}
      requirements:
        - {key: karpenter.k8s.aws/instance-family, operator: In, values: [m5]}
        - {key: karpenter.sh/capacity-type, operator: In, values: [on-demand]}
      taints: [{key: example.com/dedicated, value: shop, effect: NoSchedule}]
      startupTaints: [{key: node.kubernetes.io/not-ready, effect: NoSchedule}]
      expireAfter: 1000h
      terminationGracePeriod: 1h
  limits: {cpu: "100"}
  weight: 10
  disruption: {consolidateAfter: Never, budgets: [{nodes: 100%}]}
