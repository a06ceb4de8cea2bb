"""The API writes of an observe-only process on the embedded cluster."""

from collections import Counter

from tests.support.scenarios import objects, virtual_cluster
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.reconcile.registry import OBSERVE_MODE_RECONCILERS
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.virtual_time import run

READS = {"get", "list", "watch"}
WRITABLE_KINDS = {"Disruption", "Event", "Lease"}
POOLS = {
    "idle": {"ttlSecondsAfterEmpty": 5},
    "dear": {"consolidation": {"enabled": True}},
}


class ObservingProcess(ControllerProcess):
    """``unmoor run --observe``, counting its API writes, including its cloud's."""

    calls: Counter[tuple[str, str]]

    def __init__(self, env: Environment, options: OperatorOptions) -> None:
        self.calls = Counter()
        gate = ApiGate(env.api, before=self._count)
        super().__init__(
            env, options, api=gate, cloud=SimulatedCloud(gate), reconcilers=OBSERVE_MODE_RECONCILERS
        )

    def _count(self, call: ApiCall) -> None:
        if call.verb not in READS:
            self.calls[call.verb, call.ref.kind] += 1


async def _observe_commands(
    cluster: ScenarioCluster, observer: ObservingProcess
) -> list[Disruption]:
    """Set up an empty node and an oversized node, then let the observer record both."""
    zone = [{"key": names.ZONE, "operator": "In", "values": ["us-east-1a"]}]
    for pool in POOLS:
        await cluster.create_pool(pool, requirements=zone, labels={objects.POOL_LABEL: pool})
    await cluster.apply(objects.machine("idle-1", node_pool="idle", pool="none"))
    await cluster.create_nodes("dear", "dear-1", types=("m5.4xlarge",))
    await cluster.wait_for_node("idle-1")
    await cluster.apply(objects.deployment("web", namespace="dear", replicas=1))
    await cluster.wait_for_pods("dear", "web", 1)
    await cluster.unmoor.stop()
    for pool, spec in POOLS.items():
        await cluster.api.patch(kinds.PROVISIONERS.ref(pool), {"spec": spec})

    await observer.start()

    async def observed_commands() -> list[Disruption]:
        commands = await cluster.list_objects(kinds.DISRUPTIONS)
        has_both_methods = {command.spec.method for command in commands} == {
            "emptiness",
            "consolidation",
        }
        return (
            commands
            if has_both_methods and all(command.phase == "Observed" for command in commands)
            else []
        )

    async def has_both() -> bool:
        return len(await observed_commands()) == len(POOLS)

    await cluster.eventually("both commands are recorded", observed_commands)
    await cluster.consistently("each is recorded once", has_both, for_s=60.0)
    await observer.stop()
    return await observed_commands()


def test_an_observer_writes_to_no_node_pod_or_node_claim() -> None:
    async def main() -> None:
        async with virtual_cluster.scenario_cluster() as cluster:
            process = cluster.unmoor
            assert isinstance(process, ControllerProcess)
            options = OperatorOptions(namespace=virtual_cluster.NAMESPACE, is_observing=True)
            observer = ObservingProcess(process._env, options)
            commands = await _observe_commands(cluster, observer)
            node_claims = await cluster.list_objects(kinds.MACHINES)

            assert all(command.spec.is_observed for command in commands)
            assert not any(
                node_claim.has(CLAIM_EMPTY) or node_claim.is_deleting for node_claim in node_claims
            )
            assert sorted(node_claim.name for node_claim in node_claims) == ["dear-1", "idle-1"]
            assert {kind for _, kind in observer.calls} == WRITABLE_KINDS
            # One create and one phase patch per command; everything else is in events.
            assert observer.calls["create", "Disruption"] == 2
            assert observer.calls["patch", "Disruption"] == 2

    run(main())
