"""What ``release``, ``uninstall`` and ``adopt`` say of halts, pauses and incomplete handovers."""

import asyncio
import json
import os
import pty
import subprocess
from types import SimpleNamespace

import pytest

from tests.support.app.loopback_cluster import UNMOOR, LoopbackCluster
from tests.support.app.rollouts import halt
from tests.support.model.v1_manifests import hashed_node_pool
from unmoor.model import handover, kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME

POOL, OTHER = map(kinds.NODE_POOLS.ref, ("main", "other"))
COMMANDS = [
    "release --all",
    pytest.param("uninstall --yes", marks=pytest.mark.slow),
    "release --all --dry-run",
    pytest.param("uninstall --dry-run", marks=pytest.mark.slow),
]


@pytest.fixture
async def cluster(tmp_path):
    served = LoopbackCluster(tmp_path, tracks_managers=True)
    for ref in (POOL, OTHER):
        created = served.server.create(ref, hashed_node_pool(ref.name))
        served.server.patch(ref, handover.adopt_patch(created))
    return served


async def run(cluster, command):
    """``uninstall`` handles signals, so it needs a process of its own."""
    if not command.startswith("uninstall"):
        return await cluster.run(*command.split())
    async with cluster.serve():
        arguments = [UNMOOR, *command.split(), f"--kubeconfig={cluster.kubeconfig}"]
        done = await asyncio.to_thread(subprocess.run, arguments, capture_output=True, text=True)
    out, err = done.stdout, done.stderr
    return SimpleNamespace(exit_code=done.returncode, stdout=out, stderr=err, output=out + err)


async def run_in_terminal(cluster, command, answer):
    ours, theirs = pty.openpty()
    os.write(ours, f"{answer}\n".encode())
    async with cluster.serve():
        arguments = (*command.split(), f"--kubeconfig={cluster.kubeconfig}")
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
        process = await asyncio.create_subprocess_exec(
            UNMOOR, *arguments, env=os.environ | {"COLUMNS": "80"}, **streams
        )
        await process.wait()
    shown = os.read(ours, 2**16).decode()
    os.close(ours)
    os.close(theirs)
    return process.returncode, shown


def annotate(cluster, key, value, ref=POOL):
    cluster.server.patch(ref, {"metadata": {"annotations": {key: value}}})


def is_adopted(cluster, ref=POOL):
    return handover.is_adopted(cluster.server.get(ref))


@pytest.mark.parametrize("command", COMMANDS)
async def test_a_script_succeeds_and_is_warned_of_a_halt(cluster, command):
    await halt(cluster)

    result = await run(cluster, f"{command} -o json")

    [warning] = json.loads(result.stdout)["warnings"]
    assert "nodepool/main is halted: the new node is not Ready" in warning
    assert warning in result.stderr
    assert (result.exit_code, is_adopted(cluster)) == (0, "--dry-run" in command)


@pytest.mark.parametrize(("ref", "count"), [(POOL, 1), (OTHER, 0)])
async def test_adopt_names_a_halt_from_before_the_release(cluster, ref, count):
    await halt(cluster)
    cluster.server.patch(ref, handover.release_patch(cluster.server.get(ref)))

    result = await cluster.run("adopt", ref.name, "--force", "-o", "json")

    halts = [text for text in json.loads(result.stdout)["warnings"] if "is halted" in text]
    assert len(halts) == result.stderr.count("unmoor rollout resume nodepool/main") == count
    assert (result.exit_code, is_adopted(cluster, ref)) == (0, True)


@pytest.mark.parametrize("command", COMMANDS[:2])
async def test_every_kind_of_pause_is_named(cluster, command):
    annotate(cluster, names.PAUSED, "reason=migration")
    settings = {"metadata": {"name": CONFIG_MAP_NAME}, "data": {"unmoor.paused": "by=ops"}}
    cluster.server.create(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, "default"), settings)
    node = {"metadata": {"name": "a", "labels": {names.NODE_POOL: "main"}}}
    cluster.server.create(kinds.NODES.ref("a"), node)
    annotate(cluster, names.PAUSED, "true", kinds.NODES.ref("a"))

    result = await run(cluster, command)

    for text in ("main is paused: migration", "cluster is paused by ops", "a pause holds a,"):
        assert text in result.stderr
    assert "every instance keeps running" not in result.stdout
    assert (result.exit_code, is_adopted(cluster)) == (0, False)


async def test_holds_that_have_ended_or_belong_to_another_pool_are_not_named(cluster):
    await halt(cluster)
    annotate(cluster, names.RESUME_ROLLOUT, "canary")
    annotate(cluster, names.PAUSED, "until=2020-01-01T00:00:00Z")
    annotate(cluster, names.PAUSED, "true", OTHER)

    result = await cluster.run("release", "main")

    assert (result.exit_code, "warning" in result.stderr) == (0, False)


@pytest.mark.parametrize("kind", ["Disruption", "ConfigMap", "Node", "Pod", "EC2NodeClass"])
async def test_a_missing_permission_is_named_and_does_not_stop_a_release(cluster, kind):
    await halt(cluster)
    cluster.forbidden.add(("list", kind))

    result = await cluster.run("release", "main")

    assert "could not check whether" in result.stderr
    assert (result.exit_code, is_adopted(cluster)) == (0, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "answer", "code"),
    [
        ("release main", "", 1),
        ("release main", "y", 0),
        ("release main -y", "n", 0),
        ("uninstall", "n", 1),
    ],
)
async def test_a_terminal_is_asked_after_the_warning(cluster, command, answer, code):
    await halt(cluster)

    exit_code, shown = await run_in_terminal(cluster, command, answer)

    assert "is halted" in shown.partition("[y/N]")[0]
    assert (exit_code, is_adopted(cluster)) == (code, bool(code))


@pytest.mark.parametrize("value", [None, "yes"])
@pytest.mark.parametrize("command", [*COMMANDS, "adopt main"])
async def test_a_pool_that_lost_its_annotation_fails_with_a_fix_that_works(cluster, command, value):
    annotate(cluster, names.ADOPTED, value)
    before = cluster.server.get(POOL)

    result = await run(cluster, command)

    assert (result.exit_code, cluster.server.get(POOL)) == (1, before)
    assert "kubectl annotate --overwrite nodepool/main unmoor.dev/adopted=true" in result.output
    assert "its own budget" not in result.output
    assert is_adopted(cluster, OTHER) is (command not in {"release --all", "uninstall --yes"})
    annotate(cluster, names.ADOPTED, "true")
    assert (await run(cluster, command)).exit_code == 0


@pytest.mark.parametrize("command", ["release --all", "adopt main"])
async def test_an_identical_budget_in_first_place_is_the_users_own(cluster, command):
    annotate(cluster, names.ADOPTED, None)
    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": [handover.ZERO_BUDGET]}}})

    result = await run(cluster, command)

    assert result.exit_code == 0
    assert "its own budget of 0" in result.stderr


async def test_force_keeps_an_identical_budget_as_the_users_own(cluster):
    annotate(cluster, names.ADOPTED, None)
    before = cluster.server.get(POOL)["spec"]

    results = [await cluster.run("adopt", "main", "--force"), await cluster.run("release", "main")]

    assert [result.exit_code for result in results] == [0, 0]
    assert cluster.server.get(POOL)["spec"] == before


@pytest.mark.slow
@pytest.mark.parametrize("command", ["adopt", "release"])
async def test_the_output_fits_the_terminal(cluster, command):
    annotate(cluster, names.PAUSED, "\x1b[2J" + "a long reason " * 5)
    annotate(cluster, names.ADOPTED, None, OTHER)

    _, shown = await run_in_terminal(cluster, f"{command} --all", "y")

    lines = [
        line.rpartition("\r\x1b[K")[2] for line in shown.replace("[y/N]: ", "\r\n").split("\r\n")
    ]
    assert "is paused" in shown
    assert [line for line in lines if len(line) > 80 or not line.isprintable()] == []


@pytest.mark.slow
async def test_the_warning_of_a_pause_fits_a_terminal(cluster):
    exit_code, shown = await run_in_terminal(cluster, "pause main", "")

    assert (exit_code, "warning:" in shown) == (0, True)
    assert max(map(len, shown.replace("\x1b[K", "").splitlines())) <= 80


@pytest.mark.parametrize(
    "command", ["release main", pytest.param("uninstall --yes", marks=pytest.mark.slow)]
)
async def test_unmoor_does_not_stay_the_field_manager_of_the_budgets(cluster, command):
    owner = {"manager": "kubectl", "operation": "Apply", "fieldsType": "FieldsV1"}
    owner |= {"apiVersion": "karpenter.sh/v1", "fieldsV1": {"f:spec": {"f:template": {}}}}
    await cluster.api.patch(POOL, {"metadata": {"managedFields": [owner]}})

    await run(cluster, command)

    entries = cluster.server.get(POOL)["metadata"]["managedFields"]
    assert [entry["manager"] for entry in entries] == ["kubectl"]
