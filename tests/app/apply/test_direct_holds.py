"""Direct ``apply`` watches what can hold a node during its drain, and waits for slow pods."""

import json

import pytest

from tests.support.app.apply_runner import run_scenario
from tests.support.app.node_group_dumps import make_object, node, pdb, pod, protected_node
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.model import kinds, names
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.node.pod_start import START_SECONDS

ONE_BY_ONE = (
    protected_node("a"),
    node("b"),
    *(pod(f"web-{n}", "b", "100m") for n in range(3)),
    pdb("web", 1),
)


def pause_cluster(harness):
    harness.set_setting("unmoor.paused", "true")


def close_window(harness):
    hour = (harness.env.clock.now().wall.hour + 12) % 24
    window = json.dumps([{"start": f"{hour:02}:00", "end": f"{hour:02}:30"}])
    body = {"metadata": {"annotations": {names.MAINTENANCE_WINDOWS: window}}}
    harness.server.patch(kinds.NAMESPACES.ref("default"), body)


def forbid_new_watches(harness):
    """Allow only the watches that direct mode needed in 0.5.0."""
    needed = {"Node", "Pod", "PodDisruptionBudget", "ReplicaSet", "StatefulSet"}
    harness.forbidden |= {("watch", kind) for kind in kinds.KINDS.keys() - needed}


def test_a_role_that_may_only_list_the_other_kinds_is_enough(tmp_path):
    async def scenario(harness):
        forbid_new_watches(harness)

        assert (await harness.states(), harness.nodes()) == (["done"], "a")

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, ONE_BY_ONE)


def build_deployment(max_unavailable):
    """Return a Deployment and its ReplicaSet, with four pods on node b."""
    pods = [pod(f"web-{n}", "b", "100m") for n in range(4)]
    labels, containers = {"app": "web"}, pods[0]["spec"]["containers"]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    spec = {"replicas": 4, "selector": {"matchLabels": labels}, "template": template}
    strategy = {"strategy": {"rollingUpdate": {"maxUnavailable": max_unavailable}}}
    owner = pods[0]["metadata"]["ownerReferences"][0] | {"kind": "Deployment", "uid": "parent"}
    return (
        make_object("Deployment", "web", spec | strategy, {}, namespace="default", uid="parent"),
        make_object(
            "ReplicaSet", "web", spec, {}, namespace="default", uid="web", ownerReferences=[owner]
        ),
        *pods,
    )


@pytest.mark.parametrize("max_unavailable", [1, 2])
def test_a_deployment_limits_the_drain_although_it_may_only_be_listed(tmp_path, max_unavailable):
    async def scenario(harness):
        def count_ready():
            return sum(p.is_ready and not p.is_deleting for p in harness.view.sorted(kinds.PODS))

        forbid_new_watches(harness)
        counts = set()
        harness.env.ctx.store.subscribe(lambda *_: counts.add(count_ready()))

        assert await harness.states() == ["done"]
        assert min(counts) == 4 - max_unavailable

    objects = (protected_node("a"), node("b"), *build_deployment(max_unavailable))
    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, objects)


@pytest.mark.parametrize("may_watch", [True, False])
@pytest.mark.parametrize(("change", "text"), [(pause_cluster, "paused"), (close_window, "window")])
def test_a_hold_stops_the_drain_after_its_first_eviction(tmp_path, change, text, may_watch):
    async def scenario(harness):
        if not may_watch:
            forbid_new_watches(harness)
        harness.hooks["terminating"] = lambda: change(harness)

        [result] = await harness.apply()

        assert (result.state, harness.nodes()) == ("failed", "ab")
        assert text in result.reasons[0]
        assert sum(not pod.is_deleting for pod in harness.view.pods_on("b")) == 2

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, ONE_BY_ONE)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_paused", "expected"), [(False, ("done", "a")), (True, ("failed", "ab"))]
)
def test_the_node_is_kept_while_its_pod_needs_twelve_minutes(tmp_path, is_paused, expected):
    slow = merge(pod("web-0", "b"), {"metadata": {"annotations": {START_SECONDS: "720"}}})
    slow["spec"]["containers"][0]["startupProbe"] = {
        "tcpSocket": {"port": 80},
        "periodSeconds": 10,
        "failureThreshold": 90,
    }

    async def scenario(harness):
        started = harness.env.clock.now()
        if is_paused:
            harness.hooks["waiting: ReplicaSet"] = lambda: pause_cluster(harness)

        [result] = await harness.apply()

        assert (result.state, harness.nodes()) == expected
        assert harness.env.clock.now().mono - started.mono > 720

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, (protected_node("a"), node("b"), slow))
