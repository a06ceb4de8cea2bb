"""Builders for tests of paces, topology keys, the windows of pods and long rollouts."""

import json
from typing import Any

from tests.support.builders import at, disruption, replace_fields, with_budgets
from tests.support.policy.priced_cluster import SMALL, consolidating_pool, pod
from tests.support.policy.rolling_replacement import due_node
from unmoor.model import names
from unmoor.model.cluster import Namespace
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.disruption import Disruption, DisruptionPhase, PoolShare
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.steps.verdict import Method

NO_CANARY = Settings(drift_canary=False)
BY_ZONE = {names.ROLLOUT_TOPOLOGY_KEY: names.ZONE}


def pool(annotations: dict[str, str], budget: str = "2", name: str = "default") -> NodePool:
    annotated = replace_fields(consolidating_pool(name), metadata__annotations=annotations)
    return with_budgets(annotated, budget)


def drifted(name: str, zone: str = "1", since_s: float = -60.0, **pod_fields: Any) -> Any:
    """Return a drifted node that one pod fills. The pod's workload is named after the node."""
    pool_name = pod_fields.pop("node_pool", "default")
    labels = {names.ZONE: f"test-zone-{zone}"}
    pair = due_node(name, Method.DRIFT, since_s, of=SMALL, labels=labels, node_pool=pool_name)
    return (*pair, pod(f"{name}-1", name, cpu="1500m", **pod_fields))


def command(
    ended_s: float | None, zone: str = "1", method: str = "drift", **fields: Any
) -> Disruption:
    """Return a command whose drain ended at this time, or that is still draining."""
    name, pool_name = fields.pop("name", f"{method}-1"), fields.pop("node_pool", "default")
    moved = fields.pop("moved", ())
    if ended_s is not None:
        fields |= {"drained_at": at(ended_s), "finished_at": at(ended_s)}
    phase = DisruptionPhase.DELETING if ended_s is None else DisruptionPhase.SUCCEEDED
    built = disruption(
        name,
        nodes=("gone",),
        method=method,
        created_at=at((ended_s or 0) - 60),
        **{"phase": phase} | fields,
    )
    return replace_fields(
        built,
        spec__node_pools={pool_name: PoolShare(("gone",))},
        spec__domains={names.ZONE: f"test-zone-{zone}"},
        spec__is_concurrent=True,
        spec__moved_pods=1,
        spec__moved=moved,
    )


def window(start: str, end: str, **fields: Any) -> dict[str, str]:
    """Return the annotation. The tests' time is 12:00 UTC on a Wednesday."""
    return {names.MAINTENANCE_WINDOWS: json.dumps([{"start": start, "end": end, **fields}])}


def namespace(annotations: dict[str, str], name: str = "shop") -> Namespace:
    return Namespace(metadata=ObjectMeta(name=name, uid=f"uid-{name}", annotations=annotations))
