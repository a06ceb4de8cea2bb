"""Live lists of a node's pods and of all nodes."""

from tests.support.runtime.interpreter_harness import InterpreterHarness
from tests.support.runtime.scripted_api import SlowRequest, api_error
from unmoor.model.kinds import NODES
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.steps.effects import Observe


def observe_pods() -> Observe:
    return Observe(kind=QueryKind.PODS, subject="a")


def test_pod_list_is_stored_with_request_time() -> None:
    env = InterpreterHarness()
    deleted = env.add("Pod", "gone", "shop", spec={"nodeName": "a"})
    elsewhere = env.add("Pod", "elsewhere", "shop", spec={"nodeName": "b"})
    env.api.remove("Pod", "gone", "shop")
    env.api.put("Pod", "hidden", "shop", spec={"nodeName": "a"})
    env.api.inject("list", SlowRequest(5.0))
    assert env.problem_kind(observe_pods()) is None
    observation = env.store.observation(QueryKind.PODS, "a")

    assert [pod.name for pod in env.store.pods_on("a")] == ["hidden"]
    assert env.cached(deleted) is None
    assert env.cached(elsewhere) is not None
    assert observation is not None
    assert (observation.result, observation.at.mono, observation.problem) == (0.0, 5.0, None)


def test_undecodable_pod_is_attributed_to_the_listed_node() -> None:
    """Its node name is unreadable too, but the list was filtered by node."""
    env = InterpreterHarness()
    env.api.put("Pod", "odd", "shop", spec={"nodeName": "a"})
    env.api.unreadable.add(("Pod", ("shop", "odd")))

    assert env.problem_kind(observe_pods()) is None
    assert env.store.unreadable_pods_on("a") == ((("shop", "odd"), "odd"),)


def test_failed_pod_list_changes_nothing() -> None:
    env = InterpreterHarness()
    existing = env.add("Pod", "there", "shop", spec={"nodeName": "a"})
    env.api.remove("Pod", "there", "shop")
    env.api.inject("list", api_error(500, "InternalError"))
    assert env.problem_kind(observe_pods()) is ProblemKind.FAILED
    observation = env.store.observation(QueryKind.PODS, "a")

    assert env.cached(existing) is not None
    assert observation is not None
    assert observation.result is None
    assert observation.problem is not None


def observe_nodes() -> Observe:
    return Observe(kind=QueryKind.NODES, subject="all")


def test_node_list_is_stored_with_request_time() -> None:
    env = InterpreterHarness()
    deleted = env.add("Node", "gone")
    env.api.remove("Node", "gone")
    env.api.put("Node", "hidden")
    env.api.put("Node", "odd")
    env.api.unreadable.add(("Node", ("", "odd")))
    env.api.inject("list", SlowRequest(5.0))
    assert env.problem_kind(observe_nodes()) is None
    observation = env.store.observation(QueryKind.NODES, "all")

    assert env.store.node("hidden") is not None
    assert env.store.decode_errors(NODES) == {("", "odd"): "odd"}
    assert env.cached(deleted) is not None  # removal is left to the watch
    assert observation is not None
    assert (observation.result, observation.at.mono, observation.problem) == (0.0, 5.0, None)


def test_failed_node_list_is_recorded() -> None:
    env = InterpreterHarness()
    env.api.inject("list", api_error(500, "InternalError"))
    assert env.problem_kind(observe_nodes()) is ProblemKind.FAILED
    observation = env.store.observation(QueryKind.NODES, "all")

    assert observation is not None
    assert observation.result is None
    assert observation.problem is not None
