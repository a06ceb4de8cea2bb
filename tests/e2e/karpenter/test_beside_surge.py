"""Surges beside real Karpenter, under the chart's role and admission policy.

Most of the time goes to waiting, so the selected cases run side by side.
"""

import asyncio
import json

import pytest

from tests.support.e2e import chart
from tests.support.e2e.karpenter import NAMESPACE
from tests.support.e2e.surge import open_case
from unmoor.model import names
from unmoor.sim.node.kubelet import READY, STOP_SECONDS

STRICT = {"minAvailable": 1}
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
SLOW_STOP = {STOP_SECONDS: "3"}
SETTINGS = {"timing.cordonPropagationDelay": "500ms"}
"""Commands are validated one at a time, so this delay separates the starts of the cases."""
HAS_CONTROLLER = "object.metadata.?ownerReferences.orValue([]).exists(o, o.?controller.hasValue())"
CASES = {}


def adds(field, key):
    new, old = (f"'{key}' in {o}.metadata.?{field}.orValue({{}})" for o in ("object", "oldObject"))
    return f"{new} && !({old})"


REMOVES_MARKS = (
    f"'{names.SURGING}' in oldObject.metadata.labels && "
    f"!('{names.SURGING}' in object.metadata.labels)"
)


def case(function):
    CASES[function.__name__] = function
    return function


@case
async def single_replica_passes_its_pdb(web):
    await web.deploy(pdb=STRICT)
    await web.drift()

    await web.expect_moved()

    await web.expect_replaced()
    assert "is replaced by a ready pod" in await web.expect_event("Surged")
    assert web.beside.count_karpenters_claims(web.name) == 1


@case
async def two_rollouts_leave_the_pod_released(web):
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()
    await web.roll_out_twice()

    assert "of a rollout did not become ready" in await web.expect_event("SurgeFailed")
    assert "would delete it" in await web.expect_event("SurgeNotUndone")
    assert web.ready() == web.marked() == web.old
    await web.let_pods_start()
    await web.expect_replaced()


@case
async def policy_against_bare_pods_allows_the_undo(web):
    await web.deny("!has(object.metadata.ownerReferences)")
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()

    await web.protect_node()

    await web.expect_undone()


@case
async def refused_release_launches_nothing(web):
    await web.deny(adds("labels", names.SURGING))
    await web.deploy()
    await web.drift()

    message = await web.expect_refused_before_launch()

    assert f"Policy '{web.name}'" in message
    assert "could not be released" in message
    assert "surge.enabled" not in message


@case
async def foreseeably_refused_restore_launches_nothing(web):
    await web.deny(f"'pod-template-hash' in object.metadata.labels && !{HAS_CONTROLLER}")
    await web.deploy()
    await web.drift()

    message = await web.expect_refused_before_launch()

    assert f"Policy '{web.name}'" in message
    assert "could not be restored" in message


@case
async def refused_restore_ends_in_an_eviction(web):
    await web.deny(adds("labels", names.POD_TEMPLATE_HASH))
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()

    await web.protect_node()

    assert f"Policy '{web.name}'" in await web.expect_event("SurgeNotUndone")
    await web.let_pods_start()
    await web.expect_replaced()


@case
async def refused_removal_of_the_marks_is_reported(web):
    await web.deny(REMOVES_MARKS)
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()

    await web.protect_node()

    assert f"Policy '{web.name}'" in await web.expect_event("SurgeNotUndone")
    await web.remove_policy()
    await web.expect_undone()


async def protect_pods_while_the_new_one_is_ready(web):
    await web.deploy(2, minReadySeconds=300)
    await web.drift()
    await web.until("the new pod", lambda: len(web.ready()) == 3)
    # The first annotation starts the undo, whose event says whether the released pod is protected.
    for pod in sorted(web.old, key=lambda name: name not in web.marked()):
        await web.annotate(pod, PROTECTED)


@case
async def protected_pods_outlast_the_new_one(web):
    await protect_pods_while_the_new_one_is_ready(web)

    await web.expect_undone()


@case
async def refused_deletion_cost_keeps_the_protected_pods(web):
    await web.deny(adds("annotations", names.POD_DELETION_COST))
    await protect_pods_while_the_new_one_is_ready(web)

    assert f"Policy '{web.name}'" in await web.expect_event("SurgeNotUndone")
    assert len(web.ready()) == 3
    await web.remove_policy()
    await web.expect_undone()


@case
async def mutation_is_found_before_the_launch(web):
    await web.deploy()
    label = "Object{metadata: Object.metadata{labels: {'team': 'shop'}}}"
    mutation = {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}}
    spec = {"mutations": [mutation], "reinvocationPolicy": "Never"}
    await web.add_policy("Mutating", "UPDATE", spec, {})
    await web.drift()

    message = await web.expect_refused_before_launch()

    assert "Policy 'beside-surge'" in message
    assert "restart the Deployment" in message


@case
async def daemon_set_that_selects_the_pod_prevents_the_surge(web):
    await web.deploy()
    labels, containers = {"app": "web"}, [{"name": "main", "image": "none"}]
    pod = {"containers": containers, "nodeSelector": {names.NODE_POOL: web.name}}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    await web.client.post(f"{web.apps}/daemonsets", {"metadata": {"name": "agent"}, "spec": spec})
    await web.drift()

    await web.expect_moved()

    assert f"DaemonSet {web.name}/agent selects it" in await web.expect_event("SurgeSkipped")
    assert not await web.events("Surging")


async def expect_eviction_despite_a_full_quota(web):
    await web.set_quota(1)
    await web.drift()

    await web.expect_moved()

    assert "had no room for an extra pod" in await web.expect_event("SurgeSkipped")


@case
async def best_effort_surge_falls_back_under_a_full_quota(web):
    await web.deploy(surge="best-effort", pdb={"maxUnavailable": 1})
    await expect_eviction_despite_a_full_quota(web)


@case
async def distant_deadline_keeps_the_pod(web):
    await web.deploy(pdb={"maxUnavailable": 1}, terminationGracePeriod="24h")
    await web.set_quota(1)
    await web.drift()
    assert "exceeded quota" in await web.expect_event("SurgeFailed")
    await web.expect_undone()


@case
async def replicas_that_are_added_are_not_awaited(web):
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()
    await web.set_quota(2)

    await web.edit({"replicas": 3})
    await web.let_pods_start()

    await web.expect_moved()
    await web.expect_replaced()


@case
async def briefly_refused_pod_is_waited_for(web):
    await web.deploy(pdb=STRICT)
    await web.deny("true", "CREATE")
    await web.drift()
    await web.until("the refusal", web.is_creation_failing)

    await web.remove_policy()
    await web.resync_replica_sets()

    await web.expect_moved()
    await web.expect_replaced()


async def expect_turns_under_a_quota(web):
    await web.set_quota(3)
    for pod in web.old:
        await web.annotate(pod, SLOW_STOP)
    await web.drift()

    await web.expect_moved()
    await web.expect_replaced()


@case
async def two_replicas_share_a_quota(web):
    await web.deploy(2)
    await expect_turns_under_a_quota(web)


@case
async def two_deployments_share_a_quota(web):
    await web.deploy(apps=("web", "api"))
    await expect_turns_under_a_quota(web)


@case
async def unready_replica_is_not_awaited(web):
    await web.deploy()
    node = f"/api/v1/nodes/{web.node}"
    await web.client.patch(node, {"spec": {"taints": [{"key": "closed", "effect": "NoSchedule"}]}})
    await web.client.patch(web.pool, {"spec": {"limits": {"cpu": "2"}}})
    await web.set_quota(3)
    await web.edit({"replicas": 2})
    await web.until("the second replica", lambda: len(web.pods) == 2)
    [unready] = web.pods.keys() - web.old
    await web.annotate(unready, {READY: "false"})
    await web.client.patch(web.pool, {"spec": {"limits": None}})
    await web.until("its node", lambda: web.pods[unready]["status"]["phase"] == "Running")
    await web.wait_until_initialized()
    await web.client.patch(node, {"spec": {"taints": None}})
    await web.client.patch(node, {"metadata": {"annotations": {names.REPLACE: "true"}}})

    await web.expect_moved()

    await web.expect_replaced()
    assert unready in web.pods.keys() - web.ready()


@case
async def rollout_during_the_drain_is_waited_for(web):
    await web.deploy(2, pdb={"minAvailable": 2})
    await web.start_slow_surge()

    await web.roll_out("1", is_ready=True)
    await web.until("its pod", lambda: all(p["status"].get("podIP") for p in web.pods.values()))
    await web.let_pods_start()

    await web.expect_moved()
    await web.expect_replaced()


@case
async def scale_to_zero_gives_no_warning(web):
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()

    await web.edit({"replicas": 0})

    await web.expect_moved()
    await web.until("the removal of the pods", lambda: not web.pods)
    assert await web.events("SurgeSkipped") == []


@case
async def pdb_keeps_the_pod_when_karpenter_drains(web):
    await web.deploy(pdb=STRICT)
    await web.start_slow_surge()

    await web.client.delete(f"/api/v1/nodes/{web.node}")

    assert "its node is going away" in await web.expect_event("SurgeSkipped")
    await web.let_pods_start()
    await web.expect_replaced()


@pytest.fixture(scope="module")
def surging(karpenter, beside):
    manifests = chart.render("beside", release="beside", namespace=NAMESPACE)
    items = [item for item in manifests if item["metadata"]["name"] == "beside-surge"]
    body = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    karpenter.plane.kubectl("apply", "--filename=-", input=body)
    beside.configure(SETTINGS | {"timing.surgeTimeout": "30s"})
    return beside


@pytest.fixture(scope="module")
def errors(request, surging):
    """Run the selected cases, and map the name of each to its exception or None."""
    items = (item for item in request.session.items if item.originalname == "test_surge")
    selected = [item.callspec.params["name"] for item in items if item.module is request.module]

    async def run(name):
        async with open_case(surging, name.replace("_", "-")[:40].strip("-")) as web:
            await CASES[name](web)

    async def run_all():
        return await asyncio.gather(*map(run, selected), return_exceptions=True)

    return dict(zip(selected, asyncio.run(run_all()), strict=True))


@pytest.mark.parametrize("name", CASES)
def test_surge(errors, name):
    if errors[name]:
        raise errors[name]


async def fail_over_while_released(web, fail_over):
    await web.start_slow_surge()
    await fail_over()
    await web.let_pods_start()
    await web.expect_moved()
    await web.expect_replaced()


def count_reports(web):
    return web.beside.log_file.read_text().count(f"{web.name}/{web.old[0]} is not undone")


async def fail_over_while_kept(web, fail_over):
    await web.start_slow_surge()
    await web.roll_out_twice()
    await web.protect_node()
    await web.expect_event("SurgeNotUndone")
    await fail_over()
    reports = count_reports(web)
    await web.until("the new leader", lambda: count_reports(web) > reports)
    await web.let_pods_start()
    await web.expect_replaced()


async def fail_over_while_restored(web, fail_over):
    had_controller = HAS_CONTROLLER.replace("object", "oldObject")
    await web.deny(f"{HAS_CONTROLLER} && !{had_controller}")
    await web.start_slow_surge()
    await web.protect_node()
    [old] = web.old
    await web.until("the label", lambda: "pod-template-hash" in web.pods[old]["metadata"]["labels"])
    await fail_over()
    assert web.get_owners(old) == {"Deployment"}
    await web.remove_policy()
    await web.resync_replica_sets()
    await web.expect_undone()


async def fail_over_while_adopted(web, fail_over):
    await web.deny(REMOVES_MARKS)
    await web.start_slow_surge()
    await web.protect_node()
    await web.expect_event("SurgeNotUndone")
    await fail_over()
    await web.remove_policy()
    await web.expect_undone()


def test_a_failover_in_each_state_keeps_the_ready_pods(surging):
    """One workload is held in each state, and then the controller is killed once."""
    surging.configure(SETTINGS)
    states = {
        "released": fail_over_while_released,
        "kept": fail_over_while_kept,
        "restored": fail_over_while_restored,
        "adopted": fail_over_while_adopted,
    }

    async def main():
        barrier = asyncio.Barrier(len(states))

        async def fail_over():
            if await barrier.wait() == 0:
                surging.restart()
            await barrier.wait()

        async def run(state):
            async with open_case(surging, f"failover-{state}") as web:
                await web.deploy(pdb=STRICT)
                await states[state](web, fail_over)

        await asyncio.gather(*map(run, states))

    asyncio.run(main())
