# EKS node groups under cluster-autoscaler: no Provisioner, NodePool or node template.
controller: node-groups
pools: {workers: {}, memory: {}, bastion: {}}
nodes:
  crane: {pool: workers, type: m5.xlarge}
  egret: {pool: workers, type: m5.xlarge}
  finch: {pool: workers, type: m5.xlarge}
  heron: {pool: memory, type: r6i.2xlarge}
  ibis: {pool: memory, type: r6i.2xlarge}
  kite: {pool: memory, type: r6i.2xlarge}
  lark:
    {pool: bastion, type: m5.large, annotations: {cluster-autoscaler.kubernetes.io/scale-down-disabled: "true"}}
workloads:
  kube-system/kube-proxy: {kind: DaemonSet, cpu: 100}
  app/api: {pool: workers, cpu: 2600, nodes: [crane, finch]}
  app/mailer: {pool: workers, cpu: 1000, nodes: [egret, egret]}
  data/index: {pool: memory, cpu: 5000, nodes: [heron, kite]}
  data/loader: {pool: memory, cpu: 2000, nodes: [ibis]}
  data/notebook:
    {pool: memory, cpu: 2000, nodes: [ibis], annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict: "false"}}
