# Run by unmoor, without consolidation: nodes expire after 30 days, or are removed after a day without pods.
controller: unmoor
pools:
  api: &expiring
    types: [m5.large, m5.xlarge, m5.2xlarge]
    spec: {ttlSecondsUntilExpired: 2592000}
  training: *expiring
  builds: {types: [m5.large], spec: {ttlSecondsAfterEmpty: 86400}}
nodes:
  amber: {pool: api, type: m5.large, days: 32}
  beryl: {pool: api, type: m5.large, days: 3}
  coral: {pool: api, type: m5.large, days: 35}
  flint: {pool: training, type: m5.2xlarge, days: 40}
  jade: {pool: builds, type: m5.large, emptyMinutes: 10}
workloads:
  kube-system/kube-proxy: {kind: DaemonSet, cpu: 100}
  ml/api: {pool: api, cpu: 1500, nodes: [amber, beryl, coral]}
  ml/trainer:
    {kind: Job, pool: training, cpu: 1500, nodes: [flint], annotations: {karpenter.sh/do-not-evict: "true"}}
