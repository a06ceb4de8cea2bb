"""With --observe, drift hashes and conditions are kept in memory instead of written."""

from typing import Any

import msgspec

from tests.support import builders
from tests.support.builders import IDENTITY
from tests.support.lifecycle.drift_condition import (
    hashed_node_pool,
    make_env,
    selection_with_image,
)
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.observe_mode import STEPS, cluster_writes
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import CONDITIONS, NODE_TEMPLATE
from tests.support.lifecycle.scenarios import get_node_claim
from unmoor.model import names
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.state.observations import QueryKind
from unmoor.policy.modes import observe_mode

RECONCILERS = (NODE_TEMPLATE, CONDITIONS)
OBSERVE_ONLY = tuple(
    FakeReconciler(reconciler.name, STEPS[reconciler.name], reconciler.keys)
    for reconciler in RECONCILERS
)


def observing_env(**overrides: Any) -> FakeEnvironment:
    """A Machine without drift hashes, in a process with --observe."""
    env = make_env(**overrides)
    bare = {names.MANAGED_BY: builders.CLUSTER, names.LAUNCH_ATTEMPT: "1"}
    env.change(get_node_claim(env), metadata__annotations=bare)
    env.view.identity = msgspec.structs.replace(IDENTITY, is_observing=True)
    return env


def assumed_drift(env: FakeEnvironment) -> tuple[str, str]:
    """The reason and message of the Drifted condition that would be written."""
    env.settle(*OBSERVE_ONLY)
    current = observe_mode.with_observed_conditions(env.view, get_node_claim(env)).condition(
        CLAIM_DRIFTED
    )
    return ("", "") if current is None else (current.reason, current.message)


def test_node_claim_without_hashes_is_still_compared() -> None:
    env = observing_env(selection=selection_with_image("ami-3"))

    assert assumed_drift(env) == ("AMIDrift", "image ami-2 -> ami-3")
    assert cluster_writes(env) == []


def test_later_edit_is_drift() -> None:
    """The original spec is unknown, so the current one is the baseline (R15)."""
    bare = node_pool("default", providerRef={"name": "default"}, labels={"a": "b"})
    env = observing_env(now=bare)
    assert assumed_drift(env) == ("", "")

    env.put(node_pool("default", providerRef={"name": "default"}, labels={"a": "c"}))
    assert assumed_drift(env) == ("NodePoolDrifted", 'labels: {"a":"b"} -> {"a":"c"}')
    assert cluster_writes(env) == []


def test_restart_resets_the_baseline() -> None:
    env = observing_env(now=hashed_node_pool(labels={"a": "b"}))
    assert assumed_drift(env) == ("", "")
    env.put(hashed_node_pool(labels={"a": "c"}))
    env.restart()

    assert assumed_drift(env) == ("", "")


def test_expiration_is_detected() -> None:
    env = observing_env(now=hashed_node_pool(ttlSecondsUntilExpired=60))
    env.settle(*OBSERVE_ONLY)

    observation = env.view.observation(QueryKind.ASSUMED_CONDITIONS, get_node_claim(env).uid)
    assert observation is not None
    assert [condition.type for condition in observation.result or ()].count("Expired") == 1


def test_empty_selector_result_is_reported() -> None:
    env = observing_env(selection=Selection())
    assert assumed_drift(env) == ("", "")

    messages = [event.message for event in env.events("NothingSelected")]
    assert any("spec.amiSelector matches nothing" in message for message in messages)
    assert cluster_writes(env) == []
