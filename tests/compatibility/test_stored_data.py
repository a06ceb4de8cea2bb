"""What each release stored loads whole, and an upgrade disturbs nothing (docs/compatibility.md)."""

import json
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import msgspec
import pytest

from tests.compatibility.outputs import invoke
from tests.compatibility.record import RELEASES
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.app.apply import plan_file
from unmoor.app.apply.cluster import TargetCluster
from unmoor.app.apply.runner import PlanRunner
from unmoor.app.replay.world import Restored
from unmoor.app.snapshot.loader import SnapshotOptions, from_files
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.host.state_file import StateFile
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import KINDS
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Query
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.virtual_time import run

pytestmark = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)

RUNNING = ("pending", "launching", "deleting", "settling")
PHASES = ("Pending", "Launching", "Deleting", "Settling", "Succeeded")
CUSTOM_KINDS = ("Provisioner", "AWSNodeTemplate", "Machine", "Disruption")
OBSERVED_S = 600
"""Long enough for several drift polls."""


def find_lost_paths(stored, loaded, path=""):
    """Return the paths of the values in ``stored`` that ``loaded`` lacks or has changed."""
    if isinstance(stored, dict) and isinstance(loaded, dict):
        return [
            p for k, v in stored.items() for p in find_lost_paths(v, loaded.get(k), f"{path}.{k}")
        ]
    if isinstance(stored, list) and isinstance(loaded, list) and len(stored) == len(loaded):
        return [
            p
            for pair in zip(stored, loaded, strict=True)
            for p in find_lost_paths(*pair, f"{path}[]")
        ]
    return [] if stored == loaded or (not stored and loaded is None) else [path]


def as_json(value):
    return json.loads(msgspec.json.encode(value))


def by_name(items, kind):
    return {item["metadata"]["name"]: item for item in items if item["kind"] == kind}


def list_by_name(env, kind):
    items = env.server.list(KINDS[kind], Query()).items
    return {item["metadata"]["name"]: item for item in items}


def get_phase(disruption):
    return disruption.get("status", {}).get("phase", "Pending")


@asynccontextmanager
async def restore_cluster(cluster):
    """The stored objects in an API server with today's CRDs, at the time that they were saved."""
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    epoch = datetime.fromisoformat(cluster["takenAt"])
    env = Environment(2, cloud=SimulatedCloud, types=types, epoch=epoch)
    for item in sorted(cluster["items"], key=lambda item: item["kind"] != "Namespace"):
        metadata = item["metadata"]
        ref = Ref(item["kind"], metadata["name"], namespace=metadata.get("namespace", ""))
        if not env.server.has(ref):
            assert find_lost_paths(item, env.server.restore(ref, item)) in (
                [],
                [".metadata.resourceVersion"],
            )
    async with env:
        yield env


async def upgrade(cluster):
    """Run today's controller. Return the final objects, the phases seen and what ever drifted."""
    phases, drifted = {}, set()

    def after_call(_call):
        for name, disruption in list_by_name(env, "Disruption").items():
            phases.setdefault(name, []).append(get_phase(disruption))
        for name, machine in list_by_name(env, "Machine").items():
            conditions = machine.get("status", {}).get("conditions", ())
            drifted.update(name for c in conditions if c["type"] == "MachineDrifted")

    async with restore_cluster(cluster) as env:
        process = ControllerProcess(
            env, OperatorOptions(lease=None), api=ApiGate(env.api, after=after_call)
        )
        await process.start()
        await env.clock.sleep(OBSERVED_S)
        await process.stop()
        return (
            {kind: list_by_name(env, kind) for kind in (*CUSTOM_KINDS, "Instance")},
            phases,
            drifted,
        )


@pytest.mark.parametrize("state", [*RUNNING, "idle"])
def test_custom_resources_decode_whole(release, state):
    items = json.loads((release / f"cluster-{state}.json").read_text())["items"]
    for kind in CUSTOM_KINDS:
        assert by_name(items, kind)
        for item in by_name(items, kind).values():
            stored = {key: item[key] for key in ("spec", "status") if key in item}

            assert find_lost_paths(stored, as_json(msgspec.convert(item, KINDS[kind].type))) == []


def test_an_upgrade_drifts_no_machine_and_changes_no_record(release):
    cluster = json.loads((release / "cluster-idle.json").read_text())
    disruptions = by_name(cluster["items"], "Disruption")
    assert set(map(get_phase, disruptions.values())) == {"Observed", "Succeeded", "Cancelled"}

    after, _, drifted = run(upgrade(cluster))

    assert drifted == set()
    for kind in CUSTOM_KINDS:
        before = by_name(cluster["items"], kind)
        assert after[kind].keys() == before.keys()
        for name, item in before.items():
            assert after[kind][name]["spec"] == item["spec"]
            assert "deletionTimestamp" not in after[kind][name]["metadata"]
    for name, disruption in disruptions.items():
        assert after["Disruption"][name]["status"] == disruption["status"]


def test_an_edit_after_the_upgrade_still_drifts_the_stored_machines(release):
    cluster = json.loads((release / "cluster-idle.json").read_text())
    for provisioner in by_name(cluster["items"], "Provisioner").values():
        provisioner["spec"]["annotations"] = {"example.com/edited": "true"}

    _, _, drifted = run(upgrade(cluster))

    assert drifted == by_name(cluster["items"], "Machine").keys()


@pytest.mark.parametrize("state", RUNNING)
def test_a_running_disruption_continues_where_it_was(release, state):
    cluster = json.loads((release / f"cluster-{state}.json").read_text())
    ((name, before),) = by_name(cluster["items"], "Disruption").items()
    assert get_phase(before).lower() == state

    after, phases, drifted = run(upgrade(cluster))

    assert phases.keys() == {name}
    assert phases[name][-1] == "Succeeded"
    assert phases[name] == sorted(phases[name], key=PHASES.index)
    assert after["Disruption"][name]["metadata"]["uid"] == before["metadata"]["uid"]
    assert after["Disruption"][name]["spec"] == before["spec"]
    (replacement,) = before["spec"]["replacements"]
    assert after["Machine"].keys() == {replacement["name"]}
    if launched := by_name(cluster["items"], "Machine").get(replacement["name"]):
        assert (
            after["Machine"][replacement["name"]]["metadata"]["uid"] == launched["metadata"]["uid"]
        )
    assert drifted == set()


def test_the_dump_loads_whole(release):
    dump = json.loads((release / "dump.json").read_text())

    snapshot = from_files([release / "dump.json"])

    assert (snapshot.is_safe, snapshot.left_out, snapshot.unread) == (True, (), ())
    assert snapshot.moment.wall == datetime.fromisoformat(dump["unmoor"]["takenAt"])
    assert (
        find_lost_paths(dump, json.loads(invoke("dump", "-", "--from", release / "dump.json")))
        == []
    )


def test_the_dump_has_the_same_plan(release):
    def summary(text):
        return [[c["method"], c["nodes"], c["moves"]] for c in json.loads(text)["commands"]]

    stored = summary((release / "plan.json").read_text())
    planned = summary(invoke("plan", "--from", release / "dump.json"))

    assert stored != []
    assert find_lost_paths(stored, planned) == []


def test_the_plan_file_loads_whole_and_is_applied(release):
    text = (release / "plan.json").read_bytes()
    plan = plan_file.read_plan(text, "plan.json")
    assert find_lost_paths(json.loads(text), as_json(plan)) == []

    async def apply():
        snapshot = from_files([release / "dump.json"], SnapshotOptions(keeps_raw=True))
        async with Restored(snapshot, settings={"unmoor.applyOnly": "true"}) as env:
            process = env.unmoor()
            await process.start()
            await env.clock.sleep(60)
            applying = PlanRunner(
                TargetCluster(env.api, env.clock, SnapshotOptions(), print),
                plan,
                ApplyMode.CONTROLLER,
            )
            await applying.apply(1800)
            await process.stop()
            return as_json(applying.results)

    assert [result["state"] for result in run(apply())] == ["done"] * len(plan.commands)


async def test_the_state_file_of_the_agent_loads(release):
    record = await StateFile(release).load()

    assert record.start_time == datetime(2024, 5, 1, 12, 0, 0, 250_000, UTC)
    assert record.end_time == datetime(2024, 5, 1, 12, 0, 30, 250_000, UTC)
