"""The settings keys of 0.1.0 are refused by name, but keep their effect in old dumps."""

import json

import pytest
from click.testing import CliRunner

from tests.compatibility.outputs import invoke
from tests.compatibility.record import DIRECTORY, LATEST, RELEASES
from tests.support.sim.simulated_cluster import BESIDE_MODEL, CONFIG_MAP, with_cluster
from unmoor.app.cli import main
from unmoor.model.config import settings
from unmoor.model.config.old_keys import OLD_KEYS
from unmoor.sim.manifests.reader import read_manifests
from unmoor.sim.replay.objects import prepare_objects
from unmoor.snapshot.loader import SnapshotOptions, from_files

OLD, NEW = "unmoor.nodesGoingMost", "unmoor.maxDisruptedNodes"
LAST_OLD = DIRECTORY / "0.8.0"
"""The last release that accepted the old keys, and so wrote them into dumps."""
each_kind_of_key = pytest.mark.parametrize(
    ("key", "remedy"),
    [
        (OLD, f"rename it to {NEW}"),
        ("cadence.drainPoll", "rename it to timing.drainPollInterval"),
        ("cadence.nodeMetrics", "remove it"),
    ],
)


def write_dump(directory, data, release=LAST_OLD, **header):
    dump = json.loads((release / "dump.json").read_text())
    dump["unmoor"] |= header
    find_settings(dump["items"])["data"] = data
    path = directory / "dump.json"
    path.write_text(json.dumps(dump, indent=1))
    return path


def find_settings(bodies):
    (config_map,) = (b for b in bodies if b["metadata"]["name"] == settings.CONFIG_MAP_NAME)
    return config_map


def find_data(bodies):
    return find_settings(bodies)["data"]


def test_every_old_key_is_an_error_that_names_a_current_setting():
    parsed, errors = settings.read(dict.fromkeys(OLD_KEYS, "7"))

    assert {error.field for error in parsed.errors} == {f"data[{key}]" for key in OLD_KEYS}
    assert {error.problem for error in errors} == {"unknown key"}
    assert set(OLD_KEYS.values()) - {""} <= settings.BY_KEY.keys()


@each_kind_of_key
@with_cluster(BESIDE_MODEL)
async def test_an_old_key_holds_disruption_until_it_is_gone(cluster, key, remedy):
    cluster.add_pool()
    cluster.add_node("empty")
    cluster.configure()
    cluster.server.patch(CONFIG_MAP, {"data": {key: "7"}})
    await cluster.start()
    await cluster.run_for(600)

    assert cluster.phases() == []
    for reason in ("InvalidSetting", "DeprovisioningHeld"):
        assert any(key in text and remedy in text for text in cluster.list_events(reason)), reason

    cluster.server.patch(CONFIG_MAP, {"data": {key: None}})
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])


@each_kind_of_key
@pytest.mark.parametrize("flags", [(), ("--anonymize",)])
def test_a_new_dump_shows_that_an_old_key_holds_disruption(tmp_path, key, remedy, flags):
    path = write_dump(tmp_path, {key: "7"}, format=2)
    path.write_text(invoke("dump", "-", "--from", path, *flags))

    plan = json.loads(invoke("plan", "--from", path))
    check = invoke("check", "--fail-on=never", "--from", path)

    assert plan["commands"] == []
    assert key in check
    assert remedy in check
    assert any(key in body.get("data", ()) for _, body in read_manifests(path))


@each_kind_of_key
@pytest.mark.parametrize("flag", [("plan", "--set=settings."), ("sim", "replay", "--setting=")])
def test_a_flag_with_an_old_key_is_refused(key, remedy, flag):
    *command, prefix = flag

    result = CliRunner().invoke(main, [*command, f"{prefix}{key}=7", f"--from={LATEST}/dump.json"])

    assert result.exit_code != 0
    assert remedy in result.output


@pytest.mark.parametrize("release", [RELEASES[0], LAST_OLD], ids=lambda path: path.name)
@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ({OLD: "3"}, {NEW: "3"}),
        ({OLD: "3", NEW: "5"}, {NEW: "5"}),
        ({NEW: "5", OLD: "3"}, {NEW: "5"}),
        (
            {"cadence.drainPoll": "7s", "cadence.nodeMetrics": "1s"},
            {"timing.drainPollInterval": "7s"},
        ),
    ],
)
def test_every_reader_converts_the_keys_of_an_old_dump(tmp_path, release, stored, expected):
    path = write_dump(tmp_path, stored, release)

    snapshot = from_files([path], SnapshotOptions(keeps_raw=True))

    assert (snapshot.is_safe, snapshot.left_out, snapshot.store.settings.errors) == (True, (), ())
    assert find_data(body for _, body in prepare_objects(snapshot, {})).items() >= expected.items()
    assert find_data(body for _, body in read_manifests(path)) == expected
    assert find_data(json.loads(invoke("dump", "-", "--from", path))["items"]) == expected


def test_a_limit_under_an_old_key_still_limits_the_plan_of_an_old_dump(tmp_path):
    path = write_dump(tmp_path, {OLD: "0"})

    blocked = json.loads(invoke("plan", "--from", path))
    edited = json.loads(invoke("plan", "--from", path, "--set", f"settings.{NEW}=5"))

    assert blocked["commands"] == []
    assert edited["commands"] != []
