"""Validation of a command whose nodes changed after it was proposed."""

import pytest

from tests.support import builders
from tests.support.policy.priced_cluster import MEDIUM, make_context, node, pod
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase, MovedOwner, ReplacementSpec
from unmoor.policy.commands.validation import find_nodes_to_exclude, validate_command
from unmoor.policy.consolidation import method as consolidation
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate


def with_spec(command, **fields):
    return builders.replace_fields(command, spec=builders.replace_fields(command.spec, **fields))


def replacing_a(method, phase):
    replacement = ReplacementSpec(name="new", node_pool="default", instance_types=("small",))
    command = builders.disruption("mine", method=method, phase=phase)
    return with_spec(command, replacements=(replacement,))


@pytest.mark.parametrize("method", ["drift", "expiration", "consolidation"])
def test_nothing_is_launched_if_all_nodes_are_already_being_deleted(method):
    command = replacing_a(method, DisruptionPhase.PENDING)

    verdict = validate_command(make_context(node("b")), command, ())

    assert verdict.message == "mine is cancelled: its pods would need 0 new nodes, not 1"


@pytest.mark.parametrize(
    ("method", "moved", "phase", "cooldown_s", "expected"),
    [
        ("consolidation", "web", DisruptionPhase.SUCCEEDED, 60.0, "shop/web was moved by other"),
        ("consolidation", "web", DisruptionPhase.DELETING, 60.0, "web is being moved by other"),
        ("consolidation", "web", DisruptionPhase.SUCCEEDED, 5.0, ""),
        ("consolidation", "web", DisruptionPhase.DELETING, 0.0, ""),
        ("consolidation", "api", DisruptionPhase.DELETING, 60.0, ""),
        ("drift", "web", DisruptionPhase.SUCCEEDED, 60.0, ""),
    ],
)
def test_cooldown_applies_to_a_pod_that_arrived_during_the_launch(
    method, moved, phase, cooldown_s, expected
):
    """Another command evicted the pod, which tolerates the cordon of node ``a``."""
    owner = MovedOwner(
        kind="ReplicaSet", namespace="shop", name=moved, uid=f"uid-ReplicaSet-{moved}"
    )
    finished_at = builders.at(0) if phase.is_final else None
    other = builders.disruption("other", nodes=("gone",), phase=phase, finished_at=finished_at)
    objects = (node("a"), node("new"), pod("web-1", "a"))
    scan = eligibility.scan_pass(
        make_context(*objects), consolidation.METHOD, consolidation.should_disrupt
    )
    nodes = [candidate for candidate in scan.candidates if candidate.node.name == "a"]
    command = replacing_a(method, DisruptionPhase.LAUNCHING)
    settings = Settings(workload_move_cooldown_s=cooldown_s)
    ctx = make_context(*objects, with_spec(other, moved=(owner,)), settings=settings, after_s=10)

    verdict = validate_command(ctx.for_command(command), command, nodes)

    assert expected in verdict.message if expected else verdict is None


def list_excluded(cpu, replacement_type):
    """Node ``b`` of a command with one replacement has gained a pod since the decision."""
    pods = (pod("web-1", "a"), pod("api-1", "b", "500m"), pod("db-1", "c", "300m"))
    nodes = [node(name, MEDIUM, unschedulable=True) for name in "abc"]
    ctx = make_context(*nodes, *pods, pod("late-1", "b", cpu))
    command = with_spec(
        builders.disruption("mine", method="consolidation", nodes=("a", "b", "c")),
        replacements=(ReplacementSpec("new", "default", instance_types=(replacement_type,)),),
        moves={"machine/new": tuple("/".join(p.key) for p in pods)},
        moved_pods=len(pods),
    )
    view = ctx.view
    found = [
        Candidate(
            view.node(n), view.node_claim(f"m-{n}"), view.node_pool("default"), view.pods_on(n)
        )
        for n in "abc"
    ]
    assert validate_command(ctx, command, found) is not None
    return {v.subject.name: v.message for v in find_nodes_to_exclude(ctx, command, found)}


def test_a_node_that_gained_a_pod_is_dropped_before_the_launch():
    assert list_excluded("3", "small") == {"b": "pod shop/late-1 arrived after the decision"}


def test_no_node_is_dropped_if_the_rest_would_not_save_money():
    assert list_excluded("3", "large") == {}
