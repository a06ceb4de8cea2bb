"""What a manual drain says of the other replicas and nodes that its pods depend on."""

from datetime import datetime

import pytest

from tests.support.app.drain_preview import dry_run_drain
from tests.support.app.kubectl_dumps import NOW, node
from tests.support.app.workloads import owner, replica, unready
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.moment import Moment
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.environment import Environment

MOMENT = Moment(datetime.fromisoformat(NOW), 0.0)
SHIFTED = [{"key": names.ZONAL_SHIFT, "effect": "NoSchedule"}]
ELSEWHERE = {names.ZONE: "eu-west-1b"}
LABELS = {"app": "web"}
TEMPLATE = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "c", "image": "c"}]}}
WEB = [
    merge(
        owner("web", 2, selector={"matchLabels": LABELS}, template=TEMPLATE),
        {"status": {"readyReplicas": 2}},
    ),
    replica("web-0", "a"),
    replica("web-1", "b"),
]
STUCK = [unready(f"{name}-0", "b", "ContainerCreating") for name in "xy"]
CASES = {
    "healthy": ([node("b", ELSEWHERE)], ""),
    "shifted": ([node("b", ELSEWHERE, taints=SHIFTED)], "shop/web-0 is the last serving replica"),
    "same zone": ([node("b", ELSEWHERE), node("c", ELSEWHERE, taints=SHIFTED)], "last serving"),
    "stuck": ([node("b"), *STUCK], "to node b, but the new pods of 2 workloads cannot start"),
    "stuck and cordoned": ([node("b", unschedulable=True), *STUCK], ""),
    "stuck before": ([node("b"), *STUCK, replica("new-0", "b", age_s=60)], ""),
}


@pytest.mark.parametrize("case", CASES)
def test_dry_run_names_a_shifted_sibling_and_a_node_that_cannot_start_pods(case):
    items, expected = CASES[case]

    async def predict():
        env = Environment(1, cloud=SimulatedCloud, types={})
        env.server.create(Ref("Namespace", "shop"), {"metadata": {"name": "shop"}})
        for item in (node("a"), *WEB, *items):
            meta = item["metadata"]
            ref = Ref(item["kind"], meta["name"], namespace=meta.get("namespace", ""))
            env.server.restore(ref, merge({}, item))  # The merge drops null fields.
        return await dry_run_drain(env.api, "a", MOMENT)

    notes = virtual_time.run(predict()).notes

    assert [expected in note for note in notes] == [True] * bool(expected)
