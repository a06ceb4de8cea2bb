"""An hour without any cloud capacity causes events, but no flood of Machines."""

from collections import Counter

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import names
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, UNAVAILABLE
from unmoor.model.core.meta import JSON
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

PODS = 8
HOUR_S = 3_600.0
CLOUD_CONFIG_MAP = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": SIMULATED_CLOUD_CONFIG.name},
}
ONE_PER_NODE = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
        ]
    }
}


class CapacityOutage:
    """Pods that each need their own Machine, while the cloud has no capacity."""

    def __init__(self) -> None:
        self.writes: Counter[tuple[str, str]] = Counter()
        self.events: list[JSON] = []
        self.running_pods = 0

    def _observe(self, _: object, entry: WriteRecord) -> None:
        self.writes[entry.obj["kind"], entry.type] += 1

    async def run(self) -> None:
        types = {instance_type.name: instance_type for instance_type in ec2_types()}
        async with Environment(0, cloud=SimulatedCloud, types=types, delays=FAST_DELAYS) as env:
            unmoor = ControllerProcess(
                env,
                OperatorOptions(namespace=NAMESPACE),
                api=env.api,
                cloud=SimulatedCloud(env.api),
            )
            for ref, body in (
                objects.namespace(NAMESPACE),
                objects.settings(NAMESPACE),
                objects.provisioner("red", labels={objects.POOL_LABEL: "apps"}),
                objects.namespace("apps"),
                (SIMULATED_CLOUD_CONFIG, {**CLOUD_CONFIG_MAP, "data": {UNAVAILABLE: "* * *"}}),
                objects.deployment("web", namespace="apps", replicas=PODS, affinity=ONE_PER_NODE),
            ):
                await env.api.create(ref, body)
            env.server.observers.append(self._observe)
            await unmoor.start()
            await env.clock.sleep(HOUR_S)
            tables = env.server.store.tables
            self.events = list(tables["Event"].objects.values())
            env.server.observers.remove(self._observe)
            await env.api.patch(SIMULATED_CLOUD_CONFIG, {"data": {UNAVAILABLE: ""}})
            await env.clock.sleep(HOUR_S / 3)
            pods = tables["Pod"].objects.values()
            self.running_pods = sum(pod["status"].get("phase") == "Running" for pod in pods)
            await unmoor.stop()


@pytest.mark.slow
def test_capacity_outage_causes_no_launch_storm_and_recovers() -> None:
    outage = CapacityOutage()
    run(outage.run())
    failures = [
        event["message"] for event in outage.events if event["reason"] == "FailedScheduling"
    ]

    # One per pod at first; then one at a time, while some types have not been tried lately.
    assert PODS < outage.writes["Machine", "ADDED"] <= PODS + 25
    assert outage.writes["Machine", "DELETED"] == outage.writes["Machine", "ADDED"]
    assert outage.writes["Event", "ADDED"] + outage.writes["Event", "MODIFIED"] < 250
    assert any(
        "pool red is on hold, because its last launch failed with insufficient capacity" in message
        for message in failures
    )
    assert any("in the allowed zones and capacity types" in message for message in failures)
    assert outage.running_pods == PODS
