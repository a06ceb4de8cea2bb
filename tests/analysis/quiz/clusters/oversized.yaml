# Run by unmoor. Each pool has one node, and each node is too large for its pod.
controller: unmoor
pools:
  db: &consolidating
    types: [m5.large, m5.xlarge, m5.2xlarge, m5.4xlarge]
    spec: {consolidation: {enabled: true}}
  cache: *consolidating
  search: *consolidating
  workers: {<<: *consolidating, capacityType: spot}
nodes:
  danube: {pool: workers, type: m5.2xlarge}
  elbe: {pool: search, type: m5.4xlarge, annotations: {unmoor.dev/paused: "by=anna, reason=reindexing"}}
  loire: {pool: cache, type: m5.2xlarge, annotations: {karpenter.sh/do-not-consolidate: "true"}}
  rhine: {pool: db, type: m5.xlarge, zone: b}
workloads:
  kube-system/kube-proxy: {kind: DaemonSet, cpu: 100}
  app/worker: {pool: workers, cpu: 1000, nodes: [danube]}
  app/search: {pool: search, cpu: 3000, nodes: [elbe]}
  app/cache: {pool: cache, cpu: 1000, nodes: [loire]}
  app/db: {kind: StatefulSet, pool: db, cpu: 1000, nodes: [rhine]}
