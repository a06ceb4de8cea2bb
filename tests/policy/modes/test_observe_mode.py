"""Tests observe mode and simulations that assume observed commands have run."""

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import IDENTITY, condition, make_view, moment, node_claim
from tests.support.policy.priced_cluster import SMALL, consolidating_pool, make_context, node, pod
from unmoor.model.config import settings
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, CLAIM_LAUNCHED
from unmoor.model.kinds import MACHINES
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.modes import observe_mode
from unmoor.steps.verdict import Method, Reason

OBSERVER = msgspec.structs.replace(IDENTITY, is_observing=True)


def observed_command(
    name: str, *nodes: str, phase: DisruptionPhase = DisruptionPhase.OBSERVED
) -> Disruption:
    command = builders.disruption(name, nodes=nodes, phase=phase)
    spec = msgspec.structs.replace(command.spec, is_observed=True)
    return msgspec.structs.replace(command, spec=spec)


def test_setting_accepts_every_method() -> None:
    assert {str(spec.method) for spec in methods_registry.METHODS} <= set(settings.METHODS)
    assert set(settings.METHODS) <= {str(method) for method in Method}


def test_observe_reason_names_its_source() -> None:
    plain, annotated = builders.node_pool(), builders.node_pool("shop")
    annotated.metadata.annotations["unmoor.dev/observe"] = "true"
    configured = View(Settings(observe=("drift",)))

    assert observe_mode.get_observe_reason(View(), Method.DRIFT, plain) == ""
    assert "--observe" in observe_mode.get_observe_reason(
        View(identity=OBSERVER), Method.DRIFT, plain
    )
    assert "unmoor.observe includes drift" in observe_mode.get_observe_reason(
        configured, Method.DRIFT, plain
    )
    assert observe_mode.get_observe_reason(configured, Method.EMPTINESS, plain) == ""
    assert "NodePool shop" in observe_mode.get_observe_reason(View(), Method.EMPTINESS, annotated)


def test_only_unfinished_observed_commands_are_active() -> None:
    view = make_view(
        observed_command("one", "a"),
        observed_command("two", "b", phase=DisruptionPhase.PENDING),
        observed_command("three", "c", phase=DisruptionPhase.CANCELLED),
        builders.disruption("four", nodes=("d",)),
    )

    assert [command.name for command in observe_mode.list_active_observed(view)] == ["one", "two"]
    assert observe_mode.get_assumed_removed(view) == {"a", "b"}
    assert not any(command.is_running for command in observe_mode.list_active_observed(view))


def test_only_method_conditions_are_overlaid() -> None:
    real = node_claim("m-a", conditions=(condition(CLAIM_LAUNCHED),))
    computed = (condition(CLAIM_EMPTY), condition(CLAIM_LAUNCHED, status="False"))
    observations = {(QueryKind.ASSUMED_CONDITIONS, real.uid): Observation(moment(), computed)}
    observer = make_view(real, identity=OBSERVER, observations=observations)
    acting = make_view(real, observations=observations)

    overlaid = observe_mode.with_observed_conditions(observer, real)
    assert overlaid.has(CLAIM_EMPTY)
    assert overlaid.has(CLAIM_LAUNCHED)
    assert observe_mode.with_observed_conditions(acting, real) is real
    assert observer.all(MACHINES)["", "m-a"] is real


def test_pods_of_assumed_removed_nodes_consume_capacity() -> None:
    nodes = [node(name, SMALL) for name in "abc"]
    pods = [pod("web-1", "a", "1100m"), pod("api-1", "b", "900m"), pod("log-1", "c", "100m")]
    simulation = make_context(*nodes, *pods).simulation
    assert simulation is not None
    alone, after = (
        simulation.simulate_removal(["a"]),
        simulation.with_removed(["b"]).simulate_removal(["a"]),
    )

    assert (alone.is_feasible, alone.node_claims) == (True, ())
    assert [replacement.pods for replacement in after.node_claims] != []
    assert set(after.placements) == {("shop", "web-1")}


def test_pass_covers_either_observed_or_acted_on_nodes() -> None:
    annotated = consolidating_pool("watched")
    annotated.metadata.annotations["unmoor.dev/observe"] = "true"
    acting = make_context(
        annotated, consolidating_pool(), node("a", SMALL), node("b", SMALL, node_pool="watched")
    )
    watching = make_context(
        annotated, consolidating_pool(), node("a", SMALL), node("b", SMALL, node_pool="watched")
    )
    watching.is_observing = True

    for ctx, disrupted, skipped in ((acting, "a", "b"), (watching, "b", "a")):
        proposal = consolidation_method.propose(ctx)
        assert proposal.command is not None
        assert [item.name for item in proposal.command.nodes] == [disrupted]
        [verdict] = [item for item in proposal.verdicts if item.subject.name == skipped]
        assert verdict.reason is Reason.OBSERVED


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("", ()),
        ("drift", ("drift",)),
        (" consolidation , emptiness,", ("emptiness", "consolidation")),
        ("all", ("repair", "expiration", "drift", "emptiness", "consolidation")),
        ("all, drift", None),
        ("every", None),
    ],
)
def test_observe_setting_is_parsed(value: str, expected: tuple[str, ...] | None) -> None:
    parsed, errors = settings.read({"unmoor.observe": value})

    assert parsed.observe == (expected or ())
    assert [error.field for error in errors] == (
        [] if expected is not None else ["data[unmoor.observe]"]
    )
