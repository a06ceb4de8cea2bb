"""When two commands on a NodePool may move pods of the same workload."""

import pytest
from msgspec.structs import replace

from tests.support.builders import at, disruption, pdb, replace_fields
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from unmoor.drain.recovery import workload_recovery
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Condition
from unmoor.model.core.pod_spec import TopologySpreadConstraint
from unmoor.model.core.taint import Toleration
from unmoor.model.disruption import DisruptedNode, DisruptionPhase, MovedOwner
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.methods import registry
from unmoor.policy.types import Candidate

POOL = consolidating_pool()
LABELS = {"app": "web"}
SPREAD = TopologySpreadConstraint(
    max_skew=1,
    topology_key=names.ZONE,
    when_unsatisfiable="DoNotSchedule",
    label_selector=LabelSelector(match_labels=LABELS),
)
# A custom kind, whose pods stand in for its replica count.
OWNER = MovedOwner(kind="Set.example.com", namespace="shop", name="web", uid="uid-ReplicaSet-web")


def web(on, **fields):
    ready = (Condition(type="Ready", status="True"),)
    running = {"metadata__creation_timestamp": at(-100), "status__conditions": ready}
    return replace_fields(pod(f"web-{on}", on, labels=LABELS), **running | fields)


def new_pod(*, is_ready):
    unready = {} if is_ready else {"status__conditions": ()}
    return web("d", metadata__creation_timestamp=at(5), **unready)


def build(*pods, ready=3, own="", cooldown_s=0.0, phase=DisruptionPhase.DELETING):
    """The command "first" drains node ``a``. Node ``b`` is the next candidate."""
    first = replace_fields(
        disruption("first", method="consolidation", phase=phase),
        metadata__creation_timestamp=at(0),
        spec__is_concurrent=True,
        spec__moved=(replace(OWNER, ready=ready),),
    )
    nodes = (node("a", disruption="first"), node("b", disruption=own), node("c"), node("d"))
    settings = Settings(workload_move_cooldown_s=cooldown_s)
    return make_context(POOL, first, *nodes, *pods, settings=settings, after_s=10)


def find_lock(ctx):
    view = ctx.view
    pods = tuple(view.pods_on("b"))
    candidate = Candidate(view.node("b"), view.node_claim("m-b"), POOL, pods)
    holds = find_holds(HoldContext.for_pass(ctx), candidate, table.select("command-locks"))
    return holds[0].message if holds else ""


def spread(on, **fields):
    return web(on, spec__topology_spread_constraints=(replace(SPREAD, **fields),))


def other_spread(on):
    return replace_fields(pod("api-1", on), spec__topology_spread_constraints=(SPREAD,))


TOLERATING = web("a", spec__tolerations=(Toleration(operator="Exists"),))


@pytest.mark.parametrize(
    ("pods", "options", "cause"),
    [
        ([web("a"), web("b"), web("c")], {}, ""),
        ([spread(on, when_unsatisfiable="ScheduleAnyway") for on in "abc"], {}, ""),
        ([web("a"), web("b"), web("c")], {"cooldown_s": 60.0}, "share the owner"),
        ([spread(on) for on in "abc"], {}, "share the owner"),
        ([TOLERATING, web("b"), web("c")], {}, "share the owner"),
        ([web("a"), other_spread("b"), web("c")], {}, "hard topology constraint"),
        ([other_spread("a"), pod("db-1", "b", labels=LABELS)], {}, "hard topology constraint"),
        ([web("a"), web("b")], {"ready": 2}, "no other replica would stay ready"),
        ([web("b"), web("c"), new_pod(is_ready=False)], {}, "none of its new pods is ready"),
        ([web("b"), web("c"), new_pod(is_ready=False)], {"own": "second"}, ""),
        ([web("b"), web("c", status__conditions=()), new_pod(is_ready=True)], {}, ""),
    ],
)
def test_a_workload_is_shared_unless_that_is_unsafe(pods, options, cause):
    message = find_lock(build(*pods, **options))
    assert cause in message if cause else message == ""


def test_the_baseline_includes_pods_that_another_command_has_evicted():
    ctx = build(web("b"), web("c"), new_pod(is_ready=False))
    [owner] = workload_recovery.record_baseline(ctx.view, [DisruptedNode("b", "")], ctx.moment)
    assert owner.ready == 3


@pytest.mark.parametrize(
    ("phase", "desired_healthy", "is_kept"),
    [
        (DisruptionPhase.DELETING, 2, True),
        (DisruptionPhase.LAUNCHING, 2, False),
        (DisruptionPhase.DELETING, 3, False),
    ],
)
def test_a_started_command_queues_behind_the_evictions_of_another(phase, desired_healthy, is_kept):
    exhausted = replace_fields(
        pdb("web", allowed=0, selector=LABELS),
        status__expected_pods=3,
        status__desired_healthy=desired_healthy,
    )
    pods = (web("b"), web("c"), new_pod(is_ready=False))
    ctx = build(*pods, exhausted, own="second", phase=phase)
    second = disruption("second", method="consolidation", nodes=("b",))

    result = registry.revalidate_nodes(ctx.view, second, [ctx.view.node("b")], ctx.moment)[0]

    assert (result.candidate is not None) is is_kept
