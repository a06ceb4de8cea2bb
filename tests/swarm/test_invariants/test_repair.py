"""A repair may delete only unready pods under a PDB, and only once no ready pod is left."""

import pytest

from tests.invariants.audit import AuditLog
from tests.invariants.availability import ANY_EVICTION, LAST_REPLICA
from tests.invariants.ground_truth import GroundTruth, InvariantTolerances
from tests.invariants.safety import InvariantChecker
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import planted_bugs
from unmoor.model import kinds, names
from unmoor.model.kinds import object_ref
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.node.kubelet import READY
from unmoor.sim.virtual_time import run

EVICTION = "a-pod-leaves-by-eviction"


async def list_violations(ready: int, unready: int, deleted: str) -> list[str]:
    """Repair a node. ``deleted`` names the kind of pod that a faulty drain deletes at its start."""
    types = planted_bugs.TYPES_BY_NAME
    async with Environment(
        0, cloud=planted_bugs.make_cloud, types=types, delays=FAST_DELAYS
    ) as env:

        def now_s() -> float:
            return env.clock.now().mono

        audit_log = AuditLog(now_s)
        truth = GroundTruth(env.server, objects.CLUSTER, now_s, tuple(types.values()))
        checker = InvariantChecker(
            truth, audit_log, InvariantTolerances(watch_lag_s=1.0, staleness_s=1.0)
        )
        api, options = (
            audit_log.audited_api("unmoor", env.api),
            OperatorOptions(namespace=NAMESPACE, lease=None),
        )
        process = ControllerProcess(env, options, api=api, cloud=planted_bugs.make_cloud(api))
        cluster = ScenarioCluster(env.api, env.clock, env.cloud, process, process.stop)
        await cluster.apply(
            objects.namespace(NAMESPACE),
            objects.settings(NAMESPACE, aws__clusterName=objects.CLUSTER),
        )
        await process.start()
        pool = await cluster.create_pool("shop", labels={objects.POOL_LABEL: "shop"})
        [name] = await cluster.create_nodes(pool, "old")
        node, web = kinds.NODES.ref(name), objects.deployment("web", namespace=pool, replicas=ready)
        await cluster.apply(web, objects.pdb("web", namespace=pool, app="web", maxUnavailable=1))
        await env.clock.sleep(5)
        await env.api.patch(node, {"metadata": {"labels": {READY: "false"}}})
        await env.api.patch(web[0], {"spec": {"replicas": ready + unready}})
        await env.clock.sleep(5)
        await env.api.patch(node, {"metadata": {"annotations": {names.REPLACE: "true"}}})

        async def is_drained() -> bool:
            """A node with a last replica is deleted only after its drain."""
            current = await cluster.node(name)
            return current.has_drain_signal or current.is_deleting

        await cluster.eventually("the drain", is_drained)
        if deleted:
            pods = (p for p in await cluster.pods(pool) if p.node_name == name)
            await api.delete(
                object_ref(next(p for p in pods if p.is_ready is (deleted == "ready")))
            )
        await cluster.wait_until_gone(node, within_s=300)
        await process.stop()
    return [violation.invariant for violation in checker.violations]


@pytest.mark.parametrize(
    ("ready", "unready", "deleted", "expected"),
    [
        (0, 2, "", []),
        (1, 1, "", []),
        (0, 2, "unready", [EVICTION]),
        (1, 1, "ready", [ANY_EVICTION, EVICTION, LAST_REPLICA]),
    ],
)
def test_only_the_rules_of_repair_are_excused(ready, unready, deleted, expected):
    assert sorted(set(run(list_violations(ready, unready, deleted)))) == expected
