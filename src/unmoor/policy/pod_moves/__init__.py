"""Decides how a pod leaves its node, so that a drain is as gentle as a rolling update.

Candidates, plans and every voluntary drain call the same two functions:

- ``successor.Successors.assess`` says whether the pod that takes its place is ready, starting,
  blocked by the old pod, failing or unknown.
- ``decision.decide`` maps that, the method and the deadline to evict, surge, wait or keep.

| subject | modules |
|---|---|
| which pods serve, and whether new ones start | ``workload_health`` |
| how many replicas may be away | ``allowance``, ``last_replica`` |
| which pods surge | ``surge_eligibility``, ``surge_default`` |
| how a surge goes on, fails and is undone | ``surge``, ``surge_rule``, ``surge_undo`` |
| which pods depend on others | ``pod_constraints``, ``pod_groups`` |
| which pods a partial drain may take | ``movable_pods`` |
| whether moved pods have come back | ``workload_recovery``, ``failed_workloads`` |

docs/disruption/workloads.md states the rule in one table.
"""
