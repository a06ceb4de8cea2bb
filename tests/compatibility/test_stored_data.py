"""What each release stored loads whole, and an upgrade disturbs nothing."""

import json
from datetime import UTC, datetime

import msgspec
import pytest
from msgspec.structs import replace

from tests.compatibility.clusters import (
    MAX_WAIT_S,
    OPTIONS,
    PACE_S,
    PAUSE_ENDS,
    ROOM_MODES,
    RUNNING,
    get_phase,
    is_ready,
    read_cluster,
    restore,
)
from tests.compatibility.outputs import (
    COMPARE,
    add_output,
    invoke,
    read_demand,
    read_redfish_systems,
)
from tests.compatibility.record import DIRECTORY, RELEASES, find_breaks, new_section
from tests.support.sim.partial_drains import expect_end
from tests.support.sim.simulated_cluster import BESIDE, STANDALONE, V1ALPHA5, SimulatedCluster
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.plan.schema import with_digest
from unmoor.app.apply import plan_file
from unmoor.app.apply.cluster import TargetCluster
from unmoor.app.apply.runner import PlanRunner
from unmoor.host.state_file import StateFile
from unmoor.model import handover, names, usage_record
from unmoor.model.config.settings import Settings
from unmoor.model.kinds import KINDS
from unmoor.sim.replay.world import Restored
from unmoor.sim.virtual_time import run
from unmoor.snapshot.loader import SnapshotOptions, from_files

each_release = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)

PHASES = ("Pending", "Launching", "Deleting", "Settling", "Succeeded")
CLAIM_KINDS = ("Machine", "NodeClaim")
CUSTOM_KINDS = (
    *("Provisioner", "NodePool", "AWSNodeTemplate", "EC2NodeClass", "Disruption"),
    *CLAIM_KINDS,
)
OBSERVED_S = 600
"""Long enough for several drift polls."""
WORKLOAD_WAIT_S = 1200
"""The ``unmoor.maxWait`` of the cluster in which a node waits for a workload."""
AFTERMATH_S = 30
"""Long enough for a few passes of the disruption controller."""


def each_cluster(*patterns):
    paths = sorted(p for release in RELEASES for pattern in patterns for p in release.glob(pattern))
    assert paths, patterns
    return pytest.mark.parametrize("path", paths, ids=lambda p: f"{p.parent.name}/{p.name}")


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


def by_name(items, *kind_names):
    return {item["metadata"]["name"]: item for item in items if item["kind"] in kind_names}


def has_condition(claim, *types):
    conditions = claim.get("status", {}).get("conditions", ())
    return any(c["type"] in types and c["status"] == "True" for c in conditions)


def list_drifted(items):
    claims = by_name(items, *CLAIM_KINDS)
    return {name for name, c in claims.items() if has_condition(c, "Drifted", "MachineDrifted")}


def has_finished(cluster):
    return cluster.commands and cluster.last_command.is_finished


def upgrade(path, stored, duration_s=OBSERVED_S, *, stays_ready=False, is_done=None, **settings):
    """Run today's controller. Return the final objects, the phases seen and what ever drifted.

    With ``stays_ready``, a pod must be ready after every write. With ``is_done``, the duration
    counts from the time at which that function of the cluster returns True.
    """
    mode = STANDALONE if by_name(stored["items"], "NodePool") else V1ALPHA5
    mode = BESIDE if path.name.startswith("beside") else mode

    async def play():
        async with SimulatedCluster(mode, **OPTIONS[mode]) as cluster:
            if "-zones-" in path.name:
                cluster.karpenter.offer_zones("zone-a", "zone-b")
            for item, restored in await restore(cluster, stored):
                assert set(find_lost_paths(item, restored)) <= {".metadata.resourceVersion"}
            cluster.watch_ready()
            await cluster.start(**settings)
            if is_done is not None:
                await cluster.until(lambda: is_done(cluster), 1200)
            await cluster.run_for(duration_s)
            assert cluster.fewest_ready or not stays_ready
        return cluster

    cluster, phases = run(play()), {}
    for record in cluster.history["Disruption"]:
        phases.setdefault(record.obj["metadata"]["name"], []).append(get_phase(record.obj))
    claims = (record.obj for kind in CLAIM_KINDS for record in cluster.history[kind])
    drifted = {name for claim in claims for name in list_drifted([claim])}
    items = [item for resource in cluster.server.resources() for item in cluster.get_all(resource)]
    return items, phases, drifted


@each_cluster("cluster-*.json", "beside-*.json.gz", "standalone-*.json.gz")
def test_custom_resources_decode_whole(path):
    items = [item for item in read_cluster(path)["items"] if item["kind"] in CUSTOM_KINDS]

    assert by_name(items, *CLAIM_KINDS)
    for item in items:
        stored = {key: item[key] for key in ("spec", "status") if key in item}
        loaded = as_json(msgspec.convert(item, KINDS[item["kind"]].type))
        if item["kind"] == "Disruption":  # Encoding omits the default phase.
            loaded["status"] = loaded.get("status", {}) | {"phase": get_phase(loaded)}
        assert find_lost_paths(stored, loaded) == []


@each_cluster("*-idle.json*")
def test_an_upgrade_drifts_no_node_and_changes_no_record(path):
    stored = read_cluster(path)

    after, _, drifted = upgrade(path, stored)

    assert drifted == list_drifted(stored["items"])
    for kind in CUSTOM_KINDS:
        before, now = by_name(stored["items"], kind), by_name(after, kind)
        assert now.keys() == before.keys()
        for name, item in before.items():
            assert now[name]["spec"] == item["spec"]
            assert "deletionTimestamp" not in now[name]["metadata"]
            assert kind != "Disruption" or now[name]["status"] == item["status"]


@each_cluster("cluster-idle.json", "standalone-*-idle.json.gz")
def test_an_edit_after_the_upgrade_still_drifts_the_stored_nodes(path):
    stored, edit = read_cluster(path), {"annotations": {"example.com/edited": "true"}}
    for provisioner in by_name(stored["items"], "Provisioner").values():
        provisioner["spec"] |= edit
    for pool in by_name(stored["items"], "NodePool").values():
        pool["spec"]["template"].setdefault("metadata", {}).update(edit)

    _, _, drifted = upgrade(path, stored, AFTERMATH_S)

    assert drifted == by_name(stored["items"], *CLAIM_KINDS).keys()


@each_cluster("*-halted.json.gz")
def test_a_halted_rollout_starts_no_canary_before_its_retry_is_due(path):
    stored = read_cluster(path)
    [failed] = by_name(stored["items"], "Disruption").values()

    after, _, drifted = upgrade(path, stored)

    commands = by_name(after, "Disruption")
    assert commands.pop(failed["metadata"]["name"])["status"] == failed["status"]
    [canary] = commands.values()
    started_at = datetime.fromisoformat(canary["metadata"]["creationTimestamp"])
    delay = started_at - datetime.fromisoformat(failed["status"]["finishedAt"])
    assert delay.total_seconds() >= Settings().timing.failed_offering_ttl_s
    assert (len(canary["spec"]["nodes"]), drifted) == (1, list_drifted(stored["items"]))


@each_cluster("beside-adopted-idle.json.gz")
def test_an_adopted_pool_is_still_adopted_and_can_be_released(path):
    stored = read_cluster(path)
    [deployment] = by_name(stored["items"], "Deployment").values()
    deployment["spec"]["replicas"] = 0

    after, phases, _ = upgrade(path, stored, AFTERMATH_S, is_done=has_finished)

    assert [seen[-1] for seen in phases.values()] == ["Succeeded"]
    assert by_name(after, "NodeClaim") == {}
    patch = handover.release_patch(by_name(after, "NodePool")["default"])
    assert patch["spec"] == {"disruption": {"budgets": [{"nodes": "100%"}]}}


@pytest.mark.parametrize("has_asked", [False, True])
def test_a_pool_that_0_6_0_adopted_passes_a_pdb_only_once_the_user_asks(has_asked):
    path = DIRECTORY / "0.6.0" / "beside-pdb-drifted.json.gz"
    stored = read_cluster(path)
    [pool] = by_name(stored["items"], "NodePool").values()
    assert handover.is_marked(handover.get_annotations(pool))
    assert handover.adopt_patch(pool, surge=True) is None
    if has_asked:
        pool["metadata"]["annotations"][names.SURGE_PASSES_PDBS] = "true"

    after, phases, _ = upgrade(path, stored, 180, stays_ready=True)

    assert [seen[-1] for seen in phases.values()] == ["Succeeded"] * has_asked
    assert ("old-0" in by_name(after, "Node")) is not has_asked


@each_cluster("*-replanned.json.gz")
def test_a_replanned_command_follows_its_new_plan(path):
    stored = read_cluster(path)
    [(name, before)] = by_name(stored["items"], "Disruption").items()
    [replacement] = before["spec"]["replacements"]

    after, _, _ = upgrade(path, stored, AFTERMATH_S, is_done=has_finished, stays_ready=True)

    command = by_name(after, "Disruption")[name]
    assert (get_phase(command), command["spec"]) == ("Succeeded", before["spec"])
    assert command["metadata"]["annotations"]["unmoor.dev/replans"] == "1"
    assert replacement["name"] in by_name(after, "NodeClaim")


@each_cluster("*-canary-unused.json.gz")
def test_an_unused_canary_is_recognized_by_its_stored_text(path):
    [stored] = by_name(read_cluster(path)["items"], "Disruption").values()

    command = msgspec.convert(stored, KINDS["Disruption"].type)

    assert command.status.health["default"].is_untested


def test_a_default_surge_of_0_8_0_keeps_its_mark_and_its_trigger():
    path = DIRECTORY / "0.8.0" / "beside-default-surge-starting.json.gz"

    after, _, _ = upgrade(path, read_cluster(path), 0, is_done=has_finished, stays_ready=True)

    [pool], [command] = (by_name(after, kind).values() for kind in ("NodePool", "Disruption"))
    assert pool["metadata"]["annotations"]["unmoor.dev/surge-by-default"] == "true"
    assert (command["spec"]["trigger"], get_phase(command)) == ("Drifted", "Succeeded")


@each_cluster("*-undo-failed.json.gz")
def test_a_failed_surge_names_its_workload(path):
    items = read_cluster(path)["items"]
    [stored], [replica_set] = (by_name(items, k).values() for k in ("Disruption", "ReplicaSet"))

    [exclusion] = msgspec.convert(stored, KINDS["Disruption"].type).status.excluded.values()

    assert exclusion.owners == (replica_set["metadata"]["uid"],)


@each_cluster("*-room-*.json.gz")
def test_a_partial_drain_continues_and_evicts_no_pod_twice(path):
    stored = read_cluster(path)

    async def play():
        async with SimulatedCluster(ROOM_MODES[path.name.partition("-")[0]]) as cluster:
            await restore(cluster, stored)
            await cluster.start()
            await expect_end(cluster, "Succeeded")
            assert cluster.last_command.status.partial_drain.pods_moved == 2
            assert cluster.pods("big", on=cluster.node_names["stays"])
            return {call.ref.name for call in cluster.writes if call.subresource == "eviction"}

    evicted = run(play())

    assert len(evicted) <= 3
    assert evicted <= by_name(stored["items"], "Pod").keys()


@each_cluster(*(f"*-{state}.json*" for state in (*RUNNING, "baking", "wave")))
def test_a_running_command_continues_where_it_was(path):
    stored = read_cluster(path)
    before = by_name(stored["items"], "Disruption")
    count = 2 if "rollout" in path.name else 1  # A rollout has a canary and a wave.

    def is_done(cluster):
        return cluster.phases() == ["Succeeded"] * count

    after, phases, drifted = upgrade(path, stored, AFTERMATH_S, is_done=is_done)

    commands, claims = by_name(after, "Disruption"), by_name(after, *CLAIM_KINDS)
    assert len(phases) == count
    for seen in phases.values():
        assert (seen[-1], seen) == ("Succeeded", sorted(seen, key=PHASES.index))
    for name, command in before.items():
        assert commands[name]["metadata"]["uid"] == command["metadata"]["uid"]
        assert commands[name]["spec"] == command["spec"]
    replacements = {r["name"] for c in commands.values() for r in c["spec"]["replacements"]}
    assert claims.keys() == replacements
    for name, launched in by_name(stored["items"], *CLAIM_KINDS).items():
        assert name not in claims or claims[name]["metadata"]["uid"] == launched["metadata"]["uid"]
    assert drifted == list_drifted(stored["items"])
    taints = (t for node in by_name(after, "Node").values() for t in node["spec"].get("taints", ()))
    assert {t["key"] for t in taints} <= {"unmoor.dev/less-preferred", "unmoor.dev/going-soon"}
    assert {pod["status"]["phase"] for pod in by_name(after, "Pod").values()} == {"Running"}


@each_cluster("beside-*-launching.json.gz", "beside-*-deleting.json.gz")
def test_a_cancelled_command_removes_the_taint_of_the_release(path):
    stored = read_cluster(path)
    assert any(node["spec"].get("taints") for node in by_name(stored["items"], "Node").values())
    [pool] = by_name(stored["items"], "NodePool").values()
    pool["spec"] |= handover.release_patch(pool)["spec"]

    after, phases, _ = upgrade(path, stored, AFTERMATH_S, is_done=has_finished)

    assert [seen[-1] for seen in phases.values()] == ["Cancelled"]
    assert [node for node in by_name(after, "Node").values() if node["spec"].get("taints")] == []


def list_surge_marks(items):
    metadata = (pod["metadata"] for pod in by_name(items, "Pod").values())
    keys = (key for m in metadata for key in (*m["labels"], *m.get("annotations", ())))
    return [key for key in keys if key.startswith("unmoor.dev/surg")]


@each_cluster("*-surge-*.json.gz")
def test_a_surge_continues_and_its_workload_stays_ready(path):
    stored = read_cluster(path)
    [(name, command)] = by_name(stored["items"], "Disruption").items()
    assert list_surge_marks(stored["items"])

    after, phases, drifted = upgrade(
        path, stored, AFTERMATH_S, is_done=has_finished, stays_ready=True
    )

    assert {name: seen[-1] for name, seen in phases.items()} == {name: "Succeeded"}
    assert list(by_name(after, "NodeClaim")) == [command["spec"]["replacements"][0]["name"]]
    assert (len(by_name(after, "Pod")), list_surge_marks(after)) == (1, [])
    assert drifted == list_drifted(stored["items"])


@each_cluster("*-undo-*.json.gz", "*-drain-killed.json.gz")
def test_a_surge_that_cannot_finish_is_undone_and_not_tried_again_at_once(path):
    stored = read_cluster(path)
    [old] = filter(is_ready, by_name(stored["items"], "Pod").values())

    after, phases, drifted = upgrade(path, stored, 300, stays_ready=True)

    [pod] = by_name(after, "Pod").values()
    node = by_name(after, "Node")[pod["spec"]["nodeName"]]
    assert (pod["metadata"]["uid"], list_surge_marks(after)) == (old["metadata"]["uid"], [])
    assert [owner["kind"] for owner in pod["metadata"]["ownerReferences"]] == ["ReplicaSet"]
    cancelled = dict.fromkeys(by_name(stored["items"], "Disruption"), "Cancelled")
    assert {name: seen[-1] for name, seen in phases.items()} == cancelled
    assert bool(node["spec"].get("taints")) == ("killed" in path.name), "a user's cordon stays"
    assert drifted == list_drifted(stored["items"])


@each_cluster("*-waiting.json.gz")
def test_a_waiting_node_keeps_its_pods_and_the_start_of_its_wait(path):
    stored = read_cluster(path)
    [(name, node)] = by_name(stored["items"], "Node").items()
    [taint] = node["spec"]["taints"]

    after, phases, drifted = upgrade(path, stored)

    assert (taint["key"], by_name(after, "Node")[name]["spec"]["taints"]) == (
        names.WAITING,
        [taint],
    )
    assert by_name(after, "Pod").keys() == by_name(stored["items"], "Pod").keys()
    assert (phases, drifted) == ({}, list_drifted(stored["items"]))


@each_cluster("*-waiting.json.gz")
def test_a_waiting_node_is_replaced_when_its_work_is_gone(path):
    stored = read_cluster(path)
    stored["items"].remove(by_name(stored["items"], "Pod")["work"])

    after, phases, _ = upgrade(path, stored, AFTERMATH_S, is_done=has_finished)

    assert [seen[-1] for seen in phases.values()] == ["Succeeded"]
    assert not by_name(after, "Node").keys() & by_name(stored["items"], "Node").keys()


@each_cluster("*-deadline.json.gz")
def test_a_wait_ends_at_the_deadline_that_was_announced(path):
    stored = read_cluster(path)
    [node] = by_name(stored["items"], "Node").values()
    marks = node["metadata"]["annotations"]
    stored_since = marks.get(names.WAITING_SINCE)  # Releases up to 0.9.0 stored it by itself.
    since = datetime.fromisoformat(
        stored_since or json.loads(marks[names.WAITING_FOR])["node"]["since"]
    )
    waited_s = (datetime.fromisoformat(stored["takenAt"]) - since).total_seconds()

    after, _, drifted = upgrade(path, stored, AFTERMATH_S, is_done=has_finished)

    [command] = by_name(after, "Disruption").values()
    started_at = datetime.fromisoformat(command["metadata"]["creationTimestamp"])
    # A wait that started again with the upgrade would end later by the time already waited.
    assert 0 <= (started_at - since).total_seconds() - MAX_WAIT_S < waited_s / 2
    assert (get_phase(command), drifted) == ("Succeeded", list_drifted(stored["items"]))


@each_cluster("*-workload-kept.json.gz")
@pytest.mark.parametrize("margin_s", [-30, 300])
def test_the_wait_for_a_workload_keeps_its_start(path, margin_s):
    """The pod is a single replica, which the end of its wait no longer takes."""
    stored = read_cluster(path)
    [old] = filter(is_ready, by_name(stored["items"], "Pod").values())
    marks = by_name(stored["items"], "Node")["old-0"]["metadata"]["annotations"]
    [delay_s] = json.loads(marks["unmoor.dev/waiting-for"]).values()
    since = datetime.fromisoformat(marks["unmoor.dev/waiting-since"])
    waited_s = (datetime.fromisoformat(stored["takenAt"]) - since).total_seconds() - delay_s
    assert waited_s > margin_s, "a wait that started again would end after the margin"

    after, _, _ = upgrade(path, stored, WORKLOAD_WAIT_S - waited_s + margin_s)

    assert old["metadata"]["name"] in by_name(after, "Pod")
    kept = by_name(after, "Node")["old-0"]["metadata"]["annotations"]
    assert all(kept[key] == marks[key] for key in marks if key.startswith("unmoor.dev/waiting-"))


def list_taint_keys(items):
    nodes = by_name(items, "Node").items()
    return {name: {t["key"] for t in node["spec"].get("taints", ())} for name, node in nodes}


@each_cluster("*-ranked.json.gz")
def test_with_the_ranking_on_the_first_and_last_node_keep_their_rank(path):
    stored = read_cluster(path)
    before = list_taint_keys(stored["items"])
    first, _, last = sorted(before, key=lambda name: len(before[name]))

    after, phases, drifted = upgrade(path, stored, 300, unmoor__softTaints="true")

    now = list_taint_keys(after)
    assert (now.keys(), phases, drifted) == (before.keys(), {}, set())
    assert now[first] == before[first] == set()
    assert now[last] == before[last] == {names.LESS_PREFERRED, names.SOFT_TAINT}


@each_cluster("*-ranked.json.gz")
@pytest.mark.parametrize("annotations", [{}, {names.SOFT_TAINTS: "false"}], ids=["default", "off"])
def test_without_the_ranking_an_upgrade_removes_its_taints(path, annotations):
    stored = read_cluster(path)
    [pool] = by_name(stored["items"], "NodePool").values()
    pool["metadata"].setdefault("annotations", {}).update(annotations)
    for config in by_name(stored["items"], "ConfigMap").values():
        config.get("data", {}).pop("unmoor.softTaints", None)  # Since 0.5.0, ranks need it.

    after, phases, drifted = upgrade(path, stored, 120)

    assert (phases, drifted) == ({}, set())
    assert list_taint_keys(after) == {name: set() for name in by_name(stored["items"], "Node")}


@each_cluster("*-unhealthy.json.gz")
def test_a_repair_rule_still_replaces_its_node(path):
    after, _, drifted = upgrade(path, read_cluster(path), AFTERMATH_S, is_done=has_finished)

    [command] = by_name(after, "Disruption").values()
    assert (command["spec"]["method"], get_phase(command), drifted) == (
        "repair",
        "Succeeded",
        set(),
    )


@each_cluster("*-closed.json.gz")
def test_a_drifted_node_is_replaced_when_its_window_opens(path):
    stored = read_cluster(path)

    after, _, drifted = upgrade(path, stored, AFTERMATH_S, is_done=has_finished)

    [command] = by_name(after, "Disruption").values()
    assert command["metadata"]["creationTimestamp"].startswith("2026-01-05T08:20:")
    assert (get_phase(command), drifted) == ("Succeeded", list_drifted(stored["items"]))


@each_cluster("*-paused.json.gz")
@pytest.mark.parametrize("pools", PAUSE_ENDS, ids=["cluster", "pool"])
def test_a_pause_holds_until_its_end(path, pools):
    stored = read_cluster(path)
    if not pools:
        del by_name(stored["items"], "NodePool")["default"]["metadata"]["annotations"][names.PAUSED]

    after, _, drifted = upgrade(path, stored, AFTERMATH_S, is_done=has_finished)

    [command] = by_name(after, "Disruption").values()
    assert command["metadata"]["creationTimestamp"][:16] == PAUSE_ENDS[pools][:16]
    assert drifted == list_drifted(stored["items"])


@each_cluster("*-paced.json.gz")
def test_a_paced_rollout_keeps_its_interval_and_its_zone(path):
    stored = read_cluster(path)
    [(name, first)] = by_name(stored["items"], "Disruption").items()
    nodes = by_name(stored["items"], "Node")
    zones = {n: nodes[n]["metadata"]["labels"][names.ZONE] for n in list_drifted(stored["items"])}

    after, _, drifted = upgrade(path, stored, 300)

    [second] = (c for key, c in by_name(after, "Disruption").items() if key != name)
    started_at = datetime.fromisoformat(second["metadata"]["creationTimestamp"])
    interval = started_at - datetime.fromisoformat(first["status"]["finishedAt"])
    assert interval.total_seconds() == pytest.approx(PACE_S, abs=30)
    zone = zones.pop(second["spec"]["nodes"][0]["name"])
    assert zone not in zones.values(), "it takes the last drifted node of the first zone"
    assert drifted == list_drifted(stored["items"])


def read_record(items):
    config = by_name(items, "ConfigMap")[usage_record.CONFIG_MAP_NAME]
    return usage_record.read(msgspec.convert(config, KINDS["ConfigMap"].type))


@each_cluster("*-paced.json.gz")
def test_the_daily_record_continues(path):
    stored = read_cluster(path)

    after, _, _ = upgrade(path, stored, 400)

    old, new = (read_record(items).pools["default"] for items in (stored["items"], after))
    before, now = (usage_record.sum_usage(day.usage for day in p.days) for p in (old, new))
    assert new.adopted_at == old.adopted_at
    assert now.hours > before.hours > 0
    assert (before.evictions, now.evictions) == (1, 2)


@each_cluster("recorded.json")
def test_the_report_shows_every_recorded_day(path):
    texts = (path.with_name("report.json").read_text(), invoke("report", "--from", path))

    stored, now = ({p["pool"]: p["days"] for p in json.loads(text)["pools"]} for text in texts)

    assert len(stored["web"]) >= 14
    assert find_lost_paths(stored, now) == []


@each_cluster("demand_*.csv")
def test_a_demand_file_gives_the_same_replicas(path):
    assert read_demand(path) == json.loads(path.with_suffix(".json").read_text())


@each_cluster("commitments.csv")
def test_the_commitments_file_gives_the_same_bill(path):
    stored = json.loads(path.with_name("priced.json").read_text())

    plan = json.loads(invoke("plan", "--from", path.with_name("dump.json"), "--commitments", path))

    assert stored["before"]["commitments"]["unusedPerHour"] > 0
    assert find_lost_paths(stored["before"], plan["before"]) == []


@each_cluster("redfish.yaml")
def test_the_redfish_file_names_the_same_systems(path):
    stored = json.loads(path.with_suffix(".json").read_text())

    assert stored
    assert read_redfish_systems(path) == stored


@pytest.mark.slow
@each_cluster("comparison.json")
def test_a_comparison_of_the_dump_has_the_same_keys_and_measures(path):
    texts = (path.read_text(), invoke(*COMPARE, "--from", path.with_name("dump.json")))
    released, current = new_section(), new_section()

    for section, text in zip((released, current), texts, strict=True):
        add_output(section, "comparison", text)
        section["measures"] = {(m["key"], m["unit"]) for m in json.loads(text)["measures"]}

    assert find_breaks(released, current) == []


@each_release
def test_the_dump_loads_whole(release):
    dump = json.loads((release / "dump.json").read_text())

    snapshot = from_files([release / "dump.json"])

    assert (snapshot.is_safe, snapshot.left_out, snapshot.unread) == (True, (), ())
    assert snapshot.moment.wall == datetime.fromisoformat(dump["unmoor"]["takenAt"])
    assert (
        find_lost_paths(dump, json.loads(invoke("dump", "-", "--from", release / "dump.json")))
        == []
    )


@each_release
def test_the_dump_has_the_same_plan(release):
    def summary(text):
        return [[c["method"], c["nodes"], c["moves"]] for c in json.loads(text)["commands"]]

    stored = summary((release / "plan.json").read_text())
    planned = summary(invoke("plan", "--from", release / "dump.json"))

    assert stored != []
    assert find_lost_paths(stored, planned) == []


@each_release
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


@pytest.mark.parametrize("count", [1, 2])
def test_a_repack_in_a_plan_of_0_2_0_is_recognized_by_its_replacements(count):
    stored = plan_file.read_plan((DIRECTORY / "0.2.0" / "plan.json").read_bytes(), "plan.json")
    command = next(command for command in stored.commands if command.replacements)
    command = replace(
        command, method="consolidation", replacements=command.replacements[:1] * count
    )
    text = msgspec.json.encode(with_digest(replace(stored, commands=(command,))))

    [command] = plan_file.read_plan(text, "plan.json").commands

    assert command.is_repack is (count == 2)


@each_release
async def test_the_state_file_of_the_agent_loads(release):
    record = await StateFile(release).load()

    assert record.start_time == datetime(2024, 5, 1, 12, 0, 0, 250_000, UTC)
    assert record.end_time == datetime(2024, 5, 1, 12, 0, 30, 250_000, UTC)
