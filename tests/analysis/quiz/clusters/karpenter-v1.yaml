# Run by Karpenter with karpenter.sh/v1 NodePools. The dump is from a Tuesday, 14:00 UTC.
controller: karpenter
pools:
  office:
    types: &m5 [m5.large, m5.xlarge, m5.2xlarge, m5.4xlarge]
    spec:
      disruption:
        budgets: [{nodes: "0", reasons: [Underutilized], schedule: 0 9 * * mon-fri, duration: 8h}]
  builds:
    types: *m5
    spec:
      disruption:
        consolidationPolicy: WhenEmpty
        consolidateAfter: 2h
        budgets: [{nodes: "0", reasons: [Drifted]}]
  streams: {types: *m5}
nodes:
  altair: {pool: builds, type: m5.large, emptyMinutes: 5}
  deneb: {pool: office, type: m5.2xlarge}
  rigel: {pool: builds, type: m5.large, emptyMinutes: 180}
  vega: {pool: streams, type: m5.4xlarge}
workloads:
  kube-system/kube-proxy: {kind: DaemonSet, cpu: 100}
  office/wiki: {pool: office, cpu: 500, nodes: [deneb, deneb]}
  video/encoder: {pool: streams, cpu: 3000, nodes: [vega], annotations: {karpenter.sh/do-not-disrupt: "true"}}
