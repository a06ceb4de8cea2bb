"""How a command is recorded as a Disruption, and read back."""

import msgspec
import pytest

from tests.support import builders
from tests.support.policy.priced_cluster import make_context, node, pod
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.lifecycle.disruption import record
from unmoor.model.disruption import DisruptedNode, Disruption
from unmoor.model.requirement import Requirement, Requirements
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.types import MAX_COMMAND_NODES, Command
from unmoor.steps.verdict import Method

CANDIDATES = (DisruptedNode(name="a", uid="uid-node-a"),)


def to_disruption(command: Command, *objects: object) -> Disruption:
    effect = record.build_create_effect(make_context(*objects).view, command, builders.moment())  # type: ignore[arg-type]
    return msgspec.convert(effect.body, Disruption, strict=False)


def machine(name: str, *types: str, pods: tuple[str, ...] = ()) -> NewNodeClaim:
    requirements = Requirements.all_of(
        [Requirement.parse("topology.kubernetes.io/zone", "In", ["z1", "z2"])]
    )
    return NewNodeClaim(
        name=name,
        node_pool="default",
        requirements=requirements,
        instance_types=types,
        requests={"cpu": 1100, "memory": 2**31, "pods": 3},
        pods=tuple(("shop", pod_name) for pod_name in pods),
        price_usd_per_h=0.096,
        price_book="catalogue",
    )


def command(*node_claims: NewNodeClaim, **overrides: object) -> Command:
    placements = {pod: planned.name for planned in node_claims for pod in planned.pods}
    plan = SchedulingResult(placements=placements | {("shop", "old"): "b"}, node_claims=node_claims)
    return Command(
        method=Method.CONSOLIDATION,
        reason="a test",
        nodes=CANDIDATES,
        plan=plan,
        saving_usd_per_h=overrides.get("saving", 1.5),  # type: ignore[arg-type]
    )


def test_largest_command_fits_into_one_object() -> None:
    """The API server's limit is 1.5 MiB, including the status. Names have realistic lengths."""
    uid = "2f0c2f7e-6a1e-4c0e-9d5b-3b1a2c4d5e6f"
    name = "ip-10-0-{:03}-{:03}.eu-central-1.compute.internal".format
    nodes = tuple(
        DisruptedNode(
            name=name(n // 250, n % 250),
            uid=uid,
            node_claim="general-0123456789",
            node_claim_uid=uid,
        )
        for n in range(MAX_COMMAND_NODES)
    )
    pods = [
        builders.pod(
            f"a-service-with-a-name-{number:05}-0123456789-abcde",
            on=nodes[number % MAX_COMMAND_NODES].name,
            owners=(
                builders.owner(
                    "ReplicaSet", f"a-service-{number:05}-0123456789", uid + str(number)
                ),
            ),
        )
        for number in range(3 * MAX_COMMAND_NODES)
    ]
    plan = SchedulingResult(placements={moved_pod.key: "a-node-that-stays" for moved_pod in pods})
    largest = Command(method=Method.CONSOLIDATION, reason="a test", nodes=nodes, plan=plan)

    effect = record.build_create_effect(make_context(*pods).view, largest, builders.moment())

    assert len(effect.body["spec"]["moved"]) == record.MAX_TRACKED_WORKLOADS
    assert len(msgspec.json.encode(effect.body)) < 1_000_000


def test_planned_node_claim_round_trips() -> None:
    planned = machine("machine#0", "small", "medium", pods=("web-1", "web-2"))
    recorded = to_disruption(command(planned))
    [replacement] = recorded.spec.replacements

    assert replacement.name.startswith("default-")
    assert record.to_new_node_claim(recorded, replacement) == msgspec.structs.replace(
        planned, name=replacement.name
    )


def test_solver_plan_round_trips() -> None:
    proposed = consolidation_method.propose(make_context(node("a"), pod("web-1", "a"))).command
    assert proposed is not None
    recorded = to_disruption(proposed, node("a"), pod("web-1", "a"))
    [replacement] = recorded.spec.replacements
    restored = record.to_new_node_claim(recorded, replacement)

    [planned] = proposed.replacements
    assert restored == msgspec.structs.replace(planned, name=replacement.name)
    assert recorded.spec.saving_per_hour == "1.5"
    assert recorded.action == proposed.action == "consolidation/replace"


def test_moves_are_recorded_by_destination() -> None:
    recorded = to_disruption(command(machine("machine#0", "small", pods=("web-1",))), node("b"))
    name = recorded.spec.replacements[0].name

    assert recorded.spec.moved_pods == 2
    assert recorded.spec.moves == {f"machine/{name}": ("shop/web-1",), "node/b": ("shop/old",)}


def test_moves_to_replacements_are_recorded_first() -> None:
    many = tuple(f"web-{number}" for number in range(record.MAX_RECORDED_MOVES + 1))
    recorded = to_disruption(command(machine("machine#0", "small", pods=many)))

    assert [len(pods) for pods in recorded.spec.moves.values()] == [record.MAX_RECORDED_MOVES]
    assert recorded.spec.moved_pods == record.MAX_RECORDED_MOVES + 2


@pytest.mark.parametrize(
    ("node_claims", "expected_text"),
    [
        ((), ""),
        (((),), "any type"),
        ((("small",),), "small"),
        ((("small", "medium", "large"),), "small or 2 more"),
        ((("small",), ("large",)), "2: small, large"),
        ((("small",), ("large",), ("large",)), "3: small, large and 1 more"),
    ],
)
def test_replacement_summary(node_claims: tuple[tuple[str, ...], ...], expected_text: str) -> None:
    planned = [machine(f"machine#{n}", *types) for n, types in enumerate(node_claims)]

    assert to_disruption(command(*planned)).spec.replacement_summary == expected_text


@pytest.mark.parametrize(
    ("saving", "expected_text"), [(None, ""), (0.0, "0"), (1.5, "1.5"), (-0.25, "-0.25")]
)
def test_savings_format(saving: float | None, expected_text: str) -> None:
    assert to_disruption(command(saving=saving)).spec.saving_per_hour == expected_text


def test_replacements_get_distinct_unused_names() -> None:
    two = command(machine("machine#0", "small"), machine("machine#1", "small"))
    first, second = (replacement.name for replacement in to_disruption(two).spec.replacements)
    assert first != second

    existing = builders.node_claim(first)
    recorded = to_disruption(two, existing)
    assert [replacement.name for replacement in recorded.spec.replacements] == [
        f"{first}-2",
        second,
    ]


def test_malformed_price_is_unknown() -> None:
    recorded = to_disruption(command(machine("machine#0", "small")))
    malformed = builders.replace_fields(recorded.spec.replacements[0], price_usd_per_hour="cheap")

    assert record.to_new_node_claim(recorded, malformed).price_usd_per_h is None
