"""Launch attempt numbers and tokens."""

import pytest

from tests.support import builders
from tests.support.builders import instance, node_claim
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import MACHINE
from unmoor.lifecycle.node_claim import launch
from unmoor.model import names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Launch, Patch


@pytest.mark.parametrize(
    "value", ["abc", "-1", " 1", "1.5", "\u00b2", "\u0663", "9" * 5000, "../.."]
)
def test_malformed_attempt_number_restarts_the_count(value: str) -> None:
    env = FakeEnvironment(node_claim(is_new=True, annotations={names.LAUNCH_ATTEMPT: value}))
    env.launch_problems = [Problem(ProblemKind.FAILED, "no")]
    env.run(MACHINE, for_s=5)

    tokens = [effect.request.token for effect in env.effects_by_type(Launch)]
    assert tokens == [f"uid-machine-m-a-{value}", "uid-machine-m-a-1"]
    current = env.view.node_claim("m-a")
    assert current is not None
    assert current.is_launched


@pytest.mark.parametrize(
    ("kind", "tokens"),
    [
        (ProblemKind.UNKNOWN, ["uid-machine-m-a-1", "uid-machine-m-a-1"]),
        (ProblemKind.TOO_MANY_REQUESTS, ["uid-machine-m-a-1", "uid-machine-m-a-1"]),
        (ProblemKind.FAILED, ["uid-machine-m-a-1", "uid-machine-m-a-2"]),
    ],
)
def test_inconclusive_error_is_retried_with_same_token(
    kind: ProblemKind, tokens: list[str]
) -> None:
    env = FakeEnvironment(node_claim(is_new=True))
    env.launch_problems = [Problem(kind, "no")]
    env.run(MACHINE, for_s=5)

    assert [effect.request.token for effect in env.effects_by_type(Launch)] == tokens


def stale_patch(stale: NodeClaim, current: NodeClaim) -> tuple[FakeEnvironment, Patch]:
    """Return an environment that holds ``current``, and the patch computed from ``stale``."""
    env = FakeEnvironment(current)
    observation = Observation(env.moment, instance())
    view = View.from_objects(stale, identity=builders.IDENTITY)
    view._observations[QueryKind.LAUNCH][f"{stale.uid}-1"] = observation
    [patch] = launch.reconcile(view, stale, 0, env.moment).effects
    assert isinstance(patch, Patch)
    env.change(env.view.node_claim(current.name))
    return env, patch


def test_older_attempt_number_never_overwrites_newer() -> None:
    """A lagging process has seen no number, while another is at the second attempt."""
    env, patch = stale_patch(
        node_claim(is_new=True), node_claim(is_new=True, annotations={names.LAUNCH_ATTEMPT: "2"})
    )
    problem = env.apply(patch)

    assert patch.body == {"metadata": {"annotations": {names.LAUNCH_ATTEMPT: "1"}}}
    assert problem is not None
    assert problem.kind is ProblemKind.CONFLICT


def test_concurrently_added_label_is_not_overwritten() -> None:
    first = {names.LAUNCH_ATTEMPT: "1"}
    env, patch = stale_patch(
        node_claim(is_new=True, annotations=first),
        node_claim(is_new=True, annotations=first, labels={names.ZONE: "foreign"}),
    )
    problem = env.apply(patch)

    assert names.ZONE in patch.body["metadata"]["labels"]
    assert problem is not None
    assert problem.kind is ProblemKind.CONFLICT
