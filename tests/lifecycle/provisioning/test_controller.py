"""The provisioning controller batches pending pods and creates each NodeClaim once."""

import pytest

from tests.support import builders
from tests.support.builders import node, node_claim
from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import (
    ANTI_AFFINITY,
    SINGLE,
    launch_node_claims,
    list_node_claims,
    node_pool,
    only_node_claim,
    pending_env,
    pending_pod,
    provisioned_env,
    requirements_by_key,
    unschedulable_pods,
)
from tests.support.lifecycle.reconcilers import NODE_CLAIM, PROVISIONING
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.lifecycle.provisioning.controller import MAX_CREATES_PER_STEP, NodeClaimBatch
from unmoor.model import names
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.config.settings import Settings
from unmoor.model.requirement import Requirements
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity, View
from unmoor.policy.provisioning.pending_pods import PendingPods
from unmoor.steps.effects import Create, Nominate, Observe
from unmoor.steps.verdict import Reason

# Batching


def test_a_pending_pod_gets_a_node_claim() -> None:
    """Covers T210."""
    env = provisioned_env(pending_pod())

    assert len(list_node_claims(env)) == 1
    assert env.metric_total("machines_created") == 1
    assert [sample.labels for sample in env.metrics if sample.name == "machines_created"] == [
        {"reason": "provisioning", "provisioner": "default"}
    ]


def test_pods_within_idle_duration_are_batched() -> None:
    env = pending_env(pending_pod("web-0"))
    for number in range(1, 4):
        env.settle(PROVISIONING)
        env.wait(0.9)
        env.put(pending_pod(f"web-{number}"))
    assert env.effects_by_type(Create) == []
    env.settle(PROVISIONING)
    env.wait(1)
    env.settle(PROVISIONING)

    assert len(list_node_claims(env)) == 1
    assert only_node_claim(env).spec.resources.requests == {"cpu": "4", "pods": "4"}


def test_batch_ends_at_max_duration() -> None:
    settings = Settings(batch_max_duration_s=3, batch_idle_duration_s=1)
    env = pending_env(pending_pod("web-0"), settings=settings)
    for number in range(1, 7):
        env.settle(PROVISIONING)
        assert env.effects_by_type(Create) == []
        env.wait(0.5)
        env.put(pending_pod(f"web-{number}"))
    env.settle(PROVISIONING)

    assert len(env.effects_by_type(Create)) > 0


def test_requeues_when_the_batch_ends() -> None:
    env = pending_env(pending_pod())
    step = env.step(PROVISIONING, "all")

    assert step.effects == ()
    assert step.wake_at == env.moment.after(1)


def test_no_effects_without_pending_pods() -> None:
    env = pending_env(node(), pending_pod(on="a"))
    step = env.step(PROVISIONING, "all")

    assert (step.effects, step.wake_at, step.memory) == ((), None, None)


@pytest.mark.parametrize(
    "identity", [OperatorIdentity(cluster="harbour"), OperatorIdentity(scheme="sim")]
)
def test_no_effects_without_cluster_name_and_cloud(identity: OperatorIdentity) -> None:
    env = provisioned_env(pending_pod(), identity=identity)

    assert env.effects == []


# Instance types


def test_instance_types_are_refreshed_periodically() -> None:
    env = provisioned_env(pending_pod("web-1", cpu="100"))
    env.run(PROVISIONING, for_s=280, tick_s=10)
    assert [effect.kind for effect in env.effects_by_type(Observe)] == [QueryKind.INSTANCE_TYPES]
    env.run(PROVISIONING, for_s=30, tick_s=10)

    assert [effect.subject for effect in env.effects_by_type(Observe)] == ["sim", "sim"]


def test_failed_instance_type_list_is_retried() -> None:
    env = pending_env(pending_pod())
    env.fails = lambda effect: isinstance(effect, Observe)
    env.run(PROVISIONING, for_s=3)
    step = env.step(PROVISIONING, "all")
    assert [verdict.reason for verdict in step.verdicts] == [Reason.TYPES_UNKNOWN]
    assert "timeout" in step.verdicts[0].message
    assert [event.regarding.name for event in env.events()][:1] == ["web-1"]
    assert list_node_claims(env) == []
    env.fails = lambda _: False
    env.run(PROVISIONING, for_s=15)

    assert len(list_node_claims(env)) == 1


def test_unavailable_offerings_are_not_requested_again() -> None:
    """The NodeClaim is deleted, and the next one has another type (T126)."""
    env = provisioned_env(
        pending_pod(cpu="100m"), types=(SINGLE, instance_type("other", price=9.0))
    )
    first = only_node_claim(env)
    assert requirements_by_key(first)[names.INSTANCE_TYPE].values[0] == "single-pod-instance-type"
    unavailable = tuple(
        OfferingName("single-pod-instance-type", offering.zone, offering.capacity_type)
        for offering in SINGLE.offerings
    )
    no_capacity = Problem(
        ProblemKind.INSUFFICIENT_CAPACITY, "none left", unavailable_offerings=unavailable
    )
    env.launch_problems = [no_capacity]
    env.run(NODE_CLAIM, PROVISIONING, for_s=15)
    [second] = list_node_claims(env)

    assert second.uid != first.uid
    assert requirements_by_key(second)[names.INSTANCE_TYPE].values == ("other",)


# Idempotence


def test_in_flight_node_claim_is_not_duplicated() -> None:
    """T316: while it is not launched, while it has no node, and after a restart."""
    env = provisioned_env(pending_pod("web-1"), pending_pod("web-2"))
    env.run(PROVISIONING, for_s=30, tick_s=5)
    env.restart()
    env.run(PROVISIONING, for_s=5)
    launch_node_claims(env)
    env.run(PROVISIONING, for_s=30, tick_s=5)
    env.restart()
    env.run(PROVISIONING, for_s=5)

    assert len(env.effects_by_type(Create)) == 1
    assert len(list_node_claims(env)) == 1


def test_lost_create_response_causes_no_duplicate() -> None:
    env = pending_env(pending_pod())
    env.loses_response = lambda effect: isinstance(effect, Create)
    env.run(PROVISIONING, for_s=1)
    env.restart()
    env.loses_response = lambda _: False
    env.run(PROVISIONING, for_s=15)

    assert len(list_node_claims(env)) == 1


def test_node_claim_names_are_deterministic() -> None:
    created, other = (
        provisioned_env(pending_pod("web-1"), pending_pod("web-2")),
        provisioned_env(pending_pod("web-1")),
    )

    assert [created.name for created in list_node_claims(created)] == [
        created.name for created in list_node_claims(other)
    ]
    assert list_node_claims(created)[0].name.startswith("default-")


def test_a_pod_whose_node_claim_has_no_room_for_it_gets_another() -> None:
    env = provisioned_env(pending_pod("web-1", cpu="3"))
    first = only_node_claim(env)
    launch_node_claims(env)
    env.put(node("i-0", provider_id="sim:///i-0", allocatable={"cpu": "1", "pods": "5"}))
    env.run(PROVISIONING, for_s=15)

    assert [created.name for created in list_node_claims(env)] == [first.name, f"{first.name}-2"]


def test_pod_that_fits_a_node_needs_no_node_claim() -> None:
    env = provisioned_env(node(), node_claim(), pending_pod())

    assert list_node_claims(env) == [node_claim()]
    assert [effect.nominations for effect in env.effects_by_type(Nominate)] == [
        {"node/a": (("shop", "web-1"),)}
    ]


def test_pods_of_deleting_node_and_pending_pods_share_a_node_claim() -> None:
    """Covers T216."""
    deleting = node("a", deleted_at=builders.NOW)
    running = [pending_pod(f"old-{number}", on="a", cpu="500m") for number in range(3)]
    env = provisioned_env(
        deleting,
        node_claim(),
        *running,
        pending_pod("web-1", cpu="500m"),
        pending_pod("web-2", cpu="500m"),
    )
    [_, new] = sorted(list_node_claims(env), key=lambda created: created.name != "m-a")

    assert new.spec.resources.requests == {"cpu": "2500m", "pods": "5"}
    [create] = env.effects_by_type(Create)
    listed = "shop/old-0, shop/old-1, shop/old-2 and 2 more"
    assert create.cause.startswith(f"for 5 pods ({listed}), 3 of them still to be evicted: ")


def test_bare_pods_get_no_node_claim() -> None:
    bare = pending_pod("old", on="a", owners=[])
    env = provisioned_env(node(deleted_at=builders.NOW), node_claim(), bare)

    assert env.effects_by_type(Create) == []


def test_one_pod_for_each_node() -> None:
    """A type that holds a single pod is launched once for each pending pod. Covers T215."""
    env = provisioned_env(*(pending_pod(f"web-{number}") for number in range(3)), types=(SINGLE,))

    assert len(list_node_claims(env)) == 3


# Provisioners


def test_node_pool_without_types_does_not_block_others() -> None:
    """Covers T211."""
    unsatisfiable = node_pool(
        "barren",
        weight=100,
        requirements=[{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["none"]}],
    )
    env = pending_env(pending_pod(), unsatisfiable, node_pool())
    env.run(PROVISIONING, for_s=0.9, tick_s=0.9)
    env.wait(0.2)
    env.step(PROVISIONING, "all")
    step = env.step(PROVISIONING, "all")
    skipped = [verdict for verdict in step.verdicts if verdict.reason is Reason.NODE_POOL_SKIPPED]

    assert [verdict.subject.name for verdict in skipped] == ["barren"]
    assert only_node_claim(env).node_pool_name == "default"


def test_a_node_pool_that_is_being_deleted_gets_nothing() -> None:
    """Covers T212."""
    env = provisioned_env(pending_pod(), node_pool(deleted=True))

    assert list_node_claims(env) == []
    assert unschedulable_pods(env) == ["web-1"]


def test_node_pool_is_selected_by_name() -> None:
    """Covers T265."""
    named = pending_pod(spec={"nodeSelector": {names.NODE_POOL: "other"}})
    env = provisioned_env(named, node_pool(), node_pool("other"))

    assert only_node_claim(env).node_pool_name == "other"


def test_a_node_pool_is_chosen_by_its_labels() -> None:
    """Covers T266."""
    chosen = pending_pod(spec={"nodeSelector": {"team": "shop"}})
    env = provisioned_env(chosen, node_pool(), node_pool("other", labels={"team": "shop"}))

    assert only_node_claim(env).node_pool_name == "other"


def test_node_pool_with_prefer_no_schedule_taint_is_avoided() -> None:
    """Covers T267."""
    soft = {"key": "example.org/slow", "effect": "PreferNoSchedule"}
    env = provisioned_env(pending_pod(), node_pool("a", taints=[soft]), node_pool("b"))

    assert only_node_claim(env).node_pool_name == "b"


def test_highest_weight_node_pool_is_used() -> None:
    """Covers T268."""
    env = provisioned_env(pending_pod(), node_pool("a"), node_pool("b", weight=20), node_pool("c"))

    assert only_node_claim(env).node_pool_name == "b"


def test_node_pool_selector_overrides_weight() -> None:
    """Covers T269."""
    named = pending_pod(spec={"nodeSelector": {names.NODE_POOL: "light"}})
    env = provisioned_env(named, node_pool("heavy", weight=100), node_pool("light"))

    assert only_node_claim(env).node_pool_name == "light"


@pytest.mark.parametrize(
    ("selector", "is_placed"),
    [
        ({names.NODE_POOL: "default"}, True),
        ({names.NODE_POOL: "unknown"}, False),
        ({names.ZONE: "test-zone-1"}, True),
        ({names.ZONE: "unknown"}, False),
        ({names.INSTANCE_TYPE: "default-instance-type"}, True),
        ({names.INSTANCE_TYPE: "unknown"}, False),
        ({names.ARCH: "arm64"}, True),
        ({names.ARCH: "unknown"}, False),
        ({names.OS: "linux"}, True),
        ({names.OS: "unknown"}, False),
        ({"team": "unknown"}, False),
    ],
)
def test_node_selectors_decide_the_launch(selector: dict[str, str], *, is_placed: bool) -> None:
    """Covers T213."""
    env = provisioned_env(pending_pod(spec={"nodeSelector": selector}))

    assert len(list_node_claims(env)) == is_placed
    assert unschedulable_pods(env) == ([] if is_placed else ["web-1"])


@pytest.mark.parametrize("kind", ["vendor-a.com/gpu", "vendor-b.com/gpu"])
def test_accelerators_as_limits(kind: str) -> None:
    """An accelerator that is only in a pod's limits selects the instance type. Covers T214."""
    limits = {"name": "main", "resources": {"limits": {kind: "1"}}}
    env = provisioned_env(pending_pod(spec={"containers": [limits]}))

    assert requirements_by_key(only_node_claim(env))[names.INSTANCE_TYPE].values == (
        f"gpu-{kind[:8]}",
    )


# Limits


def limited(**amounts: str) -> dict[str, dict[str, str]]:
    return {"resources": amounts}


def test_exceeded_limit_blocks_provisioning() -> None:
    """Covers T217."""
    env = provisioned_env(pending_pod(), node_pool(limits=limited(cpu="20"), used={"cpu": "100"}))

    assert list_node_claims(env) == []
    [event] = env.events("FailedScheduling")
    assert "is limited to 20 (spec.limits), 100 already in use" in event.message


@pytest.mark.parametrize(
    ("cpu", "is_placed"),
    [
        ("1.75", True),  # T218
        ("2.1", False),  # T220
    ],
)
def test_a_limit_of_two_cores(cpu: str, *, is_placed: bool) -> None:
    env = provisioned_env(pending_pod(cpu=cpu), node_pool(limits=limited(cpu="2")))

    assert len(list_node_claims(env)) == is_placed
    assert unschedulable_pods(env) == ([] if is_placed else ["web-1"])


def test_limit_allows_one_of_two_node_claims() -> None:
    """Covers T219."""
    pods = [
        pending_pod(f"web-{number}", cpu="1.5", spec={"affinity": ANTI_AFFINITY})
        for number in range(2)
    ]
    env = provisioned_env(*pods, node_pool(limits=limited(cpu="3")))

    assert len(list_node_claims(env)) == 1
    assert unschedulable_pods(env) == ["web-1"]


def test_a_limit_on_pods() -> None:
    """Nothing is launched if the node's pod capacity would exceed the pool's limit. Covers T221."""
    gpu = {"name": "main", "resources": {"limits": {"vendor-a.com/gpu": "1"}}}
    env = provisioned_env(
        pending_pod(spec={"containers": [gpu]}), node_pool(limits=limited(pods="1"))
    )

    assert list_node_claims(env) == []


def test_created_node_claims_count_against_the_limit() -> None:
    """Covers T222."""
    env = provisioned_env(pending_pod(cpu="1.75"), node_pool(limits=limited(cpu="2")))
    env.put(pending_pod("web-2", cpu="1.75"))
    env.run(PROVISIONING, for_s=15)
    launch_node_claims(env)
    env.run(PROVISIONING, for_s=15)

    assert len(env.effects_by_type(Create)) == 1
    assert set(unschedulable_pods(env)) == {"web-2"}


# Large batches


def test_creates_are_capped_per_step() -> None:
    pods = tuple(pending_pod(f"web-{number}") for number in range(MAX_CREATES_PER_STEP + 2))
    node_claims = tuple(
        NewNodeClaim(
            name=f"claim-{number}",
            node_pool="default",
            requirements=Requirements({}),
            instance_types=("small-instance-type",),
            requests={},
            pods=(pod.key,),
        )
        for number, pod in enumerate(pods)
    )
    view = View.from_objects(node_pool(), identity=builders.IDENTITY)
    plan = SchedulingResult(
        node_claims=node_claims,
        placements={created.pods[0]: created.name for created in node_claims},
    )
    batch = NodeClaimBatch(view, ClusterState(view=view), plan, PendingPods(unschedulable=pods))

    assert batch.is_truncated
    assert len(batch.creates) == MAX_CREATES_PER_STEP
    assert len(batch.result().placements) == MAX_CREATES_PER_STEP
    assert len({effect.ref.name for effect in batch.creates}) == MAX_CREATES_PER_STEP
