"""In a rollout, a pod waits for earlier workloads only as long as that costs no time.

The command drains node ``a``. The Deployment ``big`` goes before ``web``. All pods are on that
node, and each Deployment moves one at a time.
"""

from tests.support.builders import moment, owner
from tests.support.policy.tables import (
    build_view,
    command,
    deployment,
    host,
    moved,
    replica,
    row,
    table,
)
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.model import names
from unmoor.model.disruption import EvictionPriority
from unmoor.policy.rescheduling.eviction_order import apply_eviction_order

ONE_AT_A_TIME = {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}
FIRST = EvictionPriority("ReplicaSet", "shop", "big", owner("ReplicaSet", "big").uid)


def workload(name, replicas, start_s=100, probe=None):
    probe = probe or {"initialDelaySeconds": start_s, "failureThreshold": 1, "periodSeconds": 1}
    spec = {"containers": [{"name": "main", "startupProbe": probe}]}
    pods = [replica(f"{name}-{index}", on="a", spec=spec) for index in range(replicas)]
    return [deployment(replicas, name, strategy=ONE_AT_A_TIME), pods]


GENEROUS_PROBE = {"failureThreshold": 20, "periodSeconds": 10}


@table(
    row("it would end later", True, workload("big", 3), workload("web", 2)),
    row("it is the slowest", True, workload("big", 2), workload("web", 4)),
    row("one batch fits beside the last one", False, workload("big", 3), workload("web", 1)),
    row("so do fast pods", False, workload("big", 3), workload("web", 5, start_s=10)),
    row("the first is one batch", False, workload("big", 1), workload("web", 4)),
    row("or starts quickly", False, workload("big", 3, start_s=10), workload("web", 4)),
    row("only a probe tells", True, workload("big", 3), workload("web", 2, probe=GENEROUS_PROBE)),
    row("a saving can wait", False, workload("big", 3), workload("web", 2), method="consolidation"),
)
def test_whether_a_pod_goes_ahead_of_its_turn(objects, options, expected):
    running = command(
        age_s=5,
        method=options.get("method", "drift"),
        evict_first=(FIRST,),
        spec={"moved": (moved("big"), moved("web"))},
    )
    drained = host("a", "True", 3600, names.KARPENTER_DISRUPTED, disruption="now")
    view = build_view([drained, running, objects])
    pods = tuple(view.pods_on("a"))

    plan = apply_eviction_order(view, drained, DrainPlan(pods, pods), moment(), None)

    assert {pod.name[:3] for pod in plan.to_evict} == ({"big", "web"} if expected else {"big"})
