"""Gauges for pauses, circuit breakers and running commands read 0 once those end."""

from tests.support.builders import node
from tests.support.lifecycle.disruption_controller import WITH_CONDITIONS, empty_nodes_env
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION
from unmoor.model import names
from unmoor.model.config.settings import Settings


def gauge(env: FakeEnvironment, name: str) -> dict[str, float | None]:
    samples = [sample for sample in env.step(DISRUPTION, "all").metrics if sample.name == name]
    return {label: sample.value for sample in samples for label in sample.labels.values()}


def test_active_pauses_are_counted() -> None:
    values = {"x": "true", "y": "by=anna", "z": "until=2000-01-01T00:00:00Z"}
    nodes = [node(name, annotations={names.PAUSED: text}) for name, text in values.items()]
    env = empty_nodes_env("a", *nodes, settings=Settings(paused="true"))
    assert gauge(env, "deprovisioning_paused") == {"cluster": 1, "provisioner": 0, "node": 2}


def test_circuit_breaker_gauge() -> None:
    env = empty_nodes_env("", settings=Settings(startup_delay_s=30))
    assert gauge(env, "deprovisioning_braked")["quiet-after-start"] == 1
    env.wait(31)
    assert set(gauge(env, "deprovisioning_braked").values()) == {0}


def test_running_command_gauge() -> None:
    env = empty_nodes_env("a")
    env.run(DISRUPTION, for_s=1)
    assert gauge(env, "deprovisioning_running_commands")["emptiness"] == 1
    env.run(*WITH_CONDITIONS, for_s=30)
    assert set(gauge(env, "deprovisioning_running_commands").values()) == {0}
