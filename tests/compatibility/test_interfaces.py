"""Today's code offers what the latest release offered (docs/reference/compatibility.md)."""

import re
from importlib import import_module
from importlib.metadata import entry_points
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.compatibility import interfaces, outputs, record
from tests.compatibility.clusters import COMMITMENTS
from tests.compatibility.pin import PYTHON_API
from unmoor.app.agent.process import AgentTelemetry
from unmoor.cloud import fencing
from unmoor.host.drop_ins import DropIns
from unmoor.host.logind import DbusLogind
from unmoor.host.state_file import StateFile
from unmoor.model.config import settings
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.policy.shutdown import config
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.runtime.shutdown.ports import ShutdownPorts

PAGE = Path(__file__).parents[2] / "docs/reference/compatibility.md"
CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"
SAMPLE_VALUES = (
    *("true", "false", "7", "0.5", "7ms", "7s", "17m", "70h", '{"a":"b"}', "drift", "least-cost"),
    *("evict", "all", "MostAllocated", "Ignore"),
    *("https://example.com", "arn:aws:iam::123456789012:role/example", COMMITMENTS),
)
"""Every setting accepts one of these that is not its default."""
INTENDED_BREAKS = {
    "unmoor swarm": None,
    "swarm": None,
    "sigs.k8s.io": None,
    "unmoor.app.replay.world:": "unmoor.sim.replay.world:",
    "unmoor.app.survey:assemble": "unmoor.snapshot.loader:assemble",
    "unmoor.app.survey:from_files": "unmoor.snapshot.loader:from_files",
    "unmoor.app.survey:Options": "unmoor.snapshot.loader:SnapshotOptions",
    "unmoor.app.survey:Survey": "unmoor.snapshot.types:ClusterSnapshot",
    "unmoor.app.survey:Controller": "unmoor.snapshot.types:NodeAutoscaler",
    "unmoor.app.survey:LeftOut": "unmoor.snapshot.types:SkippedInput",
    "unmoor.app.survey:Unread": "unmoor.snapshot.types:MissingKind",
    "unmoor.model.pod:": "unmoor.model.core.pod:",
    "unmoor.runtime.shutdown_driver:": "unmoor.runtime.shutdown.driver:",
    "unmoor.runtime.shutdown_ports:": "unmoor.runtime.shutdown.ports:",
}
"""The start of each released name that has changed, with its new start, or None if it is gone.

The changelog has an upgrade step for each. Empty this when you pin a release.
"""


def read_record(name):
    released = record.read(record.LATEST / f"{name}.txt")
    assert released
    return {new: names for owner, names in released.items() if (new := get_current_name(owner))}


def get_current_name(owner):
    for old, new in INTENDED_BREAKS.items():
        if owner.startswith(old):
            return new and owner.replace(old, new, 1)
    return owner


def read_section(title):
    return PAGE.read_text().split(f"\n## {title}\n")[1].partition("\n## ")[0]


@pytest.mark.parametrize("name", interfaces.SECTIONS)
def test_nothing_declared_was_removed(name):
    assert record.find_breaks(read_record(name), interfaces.SECTIONS[name]()) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.soak_slow) if name == "output-simulations" else name
        for name in outputs.SECTIONS
    ],
)
def test_no_json_key_or_route_was_removed(name, tmp_path):
    current = outputs.SECTIONS[name](record.LATEST, tmp_path)

    assert record.find_breaks(read_record(name), current) == []


def test_the_python_api_accepts_the_same_calls():
    released = read_record("python")
    names = [owner for owner in released if owner.partition(":")[2].isidentifier()]

    assert record.find_breaks(released, interfaces.python_api(names)) == []


def test_the_public_modules_are_documented():
    modules = {owner.partition(":")[0] for owner in read_record("python")}

    assert [module for module in sorted(modules) if f"`{module}`" not in PAGE.read_text()] == []


def test_settings_are_still_read_and_changed_defaults_are_documented():
    defaults = settings.read({})
    for key, default_parts in read_record("settings").items():
        value, errors = settings.read({key: " ".join(default_parts)} if default_parts else {})

        assert errors == (), key
        value = replace(value, written_defaults=frozenset())  # It only records that the key is set.
        row = f"| `{key}` | `{' '.join(default_parts)}` |"
        assert value == defaults[0] or row in CHANGELOG.read_text(), f"{key}: new default"
        results = [settings.read({key: text}) for text in SAMPLE_VALUES]
        accepted = [result for result in results if not result[1]]
        assert any(result != defaults for result in accepted), f"{key} is ignored or rejected"


def test_every_name_in_the_python_api_table_can_be_imported():
    rows = re.findall(r"\| `(unmoor[\w.]*)` \| (.+) \|$", read_section("Python API"), re.MULTILINE)
    listed = {module: [] for module, _ in rows}
    for module, names in rows:
        listed[module] += re.findall(r"`(\w+)`", names)

    assert listed.keys() == PYTHON_API.keys()
    for module, names in listed.items():
        imported = import_module(module)
        assert [name for name in names if not hasattr(imported, name)] == []
        assert not names or set(PYTHON_API[module].split()) <= set(names)


class PowerIsOff:
    async def power_state(self, target):
        return PowerState.OFF if (target.name, target.provider_id) == ("a", "bmc://1") else None


async def test_a_fencing_plugin_is_found_by_its_entry_point(tmp_path, monkeypatch):
    package = tmp_path / "bmc-1.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Name: bmc\nVersion: 1\n")
    (package / "entry_points.txt").write_text(f"[unmoor.fencing]\nbmc = {__name__}:PowerIsOff\n")
    monkeypatch.syspath_prepend(tmp_path)
    target = FencingTarget(name="a", uid="1", provider_id="bmc://1")

    assert await fencing.load("bmc").power_state(target) is PowerState.OFF


def test_the_command_is_installed():
    (script,) = entry_points(group="console_scripts", name="unmoor")

    assert script.value == "unmoor.app.cli:main"


def test_removals_and_new_requirements_are_breaks_and_additions_are_not(tmp_path):
    record.write(tmp_path / "record", {"f": {"a", "b"}, "f requires": {"a"}, "m:g": set()})
    released = record.read(tmp_path / "record")

    assert record.find_breaks(released, {"f": {"a", "b", "c"}, "m:g": {"a"}, "h": set()}) == []
    assert record.find_breaks(released, {"f": {"a", "c"}, "f requires": {"a", "c"}}) == [
        "f lost b",
        "f now requires c",
        "m:g was removed",
    ]


def test_the_documented_way_to_embed_the_shutdown_driver_works(tmp_path):
    kubelet = object()
    ports = ShutdownPorts(
        node=kubelet,
        killer=kubelet,
        logind=DbusLogind(DropIns(tmp_path), f"unix:path={tmp_path}/no-bus"),
        store=StateFile(tmp_path),
        telemetry=AgentTelemetry(),
        clock=SystemClock(),
    )

    driver = ShutdownDriver(config.parse({"shutdownGracePeriod": "30s"}).config, ports)

    assert driver.state.is_shutting_down is False
