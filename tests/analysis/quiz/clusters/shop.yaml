# Run by unmoor, with consolidation everywhere.
controller: unmoor
pools:
  web: &consolidating
    types: [m5.large, m5.xlarge, m5.2xlarge, m5.4xlarge]
    spec: {consolidation: {enabled: true}}
  cart: *consolidating
  jobs: *consolidating
nodes:
  alder: {pool: web, type: m5.xlarge}
  birch: {pool: web, type: m5.xlarge}
  cedar: {pool: web, type: m5.xlarge}
  elm: {pool: jobs, type: m5.xlarge}
  fir: {pool: cart, type: m5.4xlarge}
workloads:
  kube-system/kube-proxy: {kind: DaemonSet, cpu: 100}
  shop/web: {pool: web, cpu: 3000, nodes: [alder, cedar], pdb: {maxUnavailable: 1}}
  shop/cart: {pool: cart, cpu: 500, nodes: [fir, fir], pdb: {minAvailable: 2}}
  shop/export:
    {kind: Job, pool: jobs, cpu: 1000, nodes: [elm], annotations: {karpenter.sh/do-not-evict: "true"}}
