"""Pauses, brakes and running commands are measured, and read 0 when they are over."""

from tests.builders import node
from tests.lifecycle.driver import World
from tests.lifecycle.rows import DEPROVISIONING
from tests.lifecycle.test_deprovisioning import EVERYTHING, empties
from unmoor.model import names
from unmoor.model.settings import Settings


def gauge(world: World, name: str) -> dict[str, float | None]:
    facts = [one for one in world.step(DEPROVISIONING, "all").facts if one.name == name]
    return {label: one.value for one in facts for label in one.labels.values()}


def test_pauses_in_force_are_counted() -> None:
    said = {"x": "true", "y": "by=anna", "z": "until=2000-01-01T00:00:00Z"}
    nodes = [node(name, annotations={names.PAUSED: text}) for name, text in said.items()]
    world = empties("a", *nodes, settings=Settings(paused="true"))
    assert gauge(world, "deprovisioning_paused") == {"cluster": 1, "provisioner": 0, "node": 2}


def test_a_brake_shows_while_it_is_on() -> None:
    world = empties("", settings=Settings(quiet_after_start_s=30))
    assert gauge(world, "deprovisioning_braked")["quiet-after-start"] == 1
    world.wait(31)
    assert set(gauge(world, "deprovisioning_braked").values()) == {0}


def test_a_command_shows_while_it_runs() -> None:
    world = empties("a")
    world.run(DEPROVISIONING, for_s=1)
    assert gauge(world, "deprovisioning_running_commands")["emptiness"] == 1
    world.run(*EVERYTHING, for_s=30)
    assert set(gauge(world, "deprovisioning_running_commands").values()) == {0}
