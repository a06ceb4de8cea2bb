"""explain, check and history on whole clusters, and explain against the controller's methods."""

from __future__ import annotations

import asyncio
import gzip
import json
import re
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.app import loopback
from tests.app.test_rbac import allows
from tests.builders import changed
from unmoor.app.cli import main
from unmoor.app.survey import from_files
from unmoor.lifecycle import doubtful
from unmoor.lifecycle.explaining import node as nodes
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model.kinds import NODES, PROVISIONERS
from unmoor.model.provisioner import Consolidation
from unmoor.policy import methods
from unmoor.policy.look import Look
from unmoor.policy.verdict import Reason

ROOT = Path(__file__).parents[2]
SAMPLE = ROOT / "examples/sample-cluster.json.gz"
KARPENTER = ROOT / "tests/data/karpenter-n100.json.gz"


def run(call: str, source: Path | None = SAMPLE, code: int = 0) -> str:
    words = [*call.split(), *(("--from", str(source)) if source else ())]
    result = CliRunner().invoke(main, words, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.stdout or result.output


def sample_with(path: Path, *more: Any, without: str = "") -> Path:
    items = json.loads(gzip.decompress(SAMPLE.read_bytes()))["items"]
    kept = [one for one in items if one["kind"] != without]
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [*kept, *more]}))
    return path


def compare(view: Projection) -> Any:
    """Hold each node's explanation to the unrestricted methods; return their command."""
    look = Look(view, view.moment, doubts=doubtful.doubts(view, {}, view.moment))
    proposal = methods.propose(look)
    going = [one.name for one in proposal.command.nodes] if proposal.command else []
    for node in view.sorted(NODES):
        found = nodes.explain(view, view.moment, node)
        if node.name in going:
            assert found.outcome in {"removable", "stays-alone" if going[1:] else ""}, found
        assert going or found.outcome != "removable", found
        # Who only waits for the nodes of this command could go by itself.
        in_turn = {Reason.NEXT_COMMAND, Reason.BUDGET_SPENT} if going else set()
        for one in proposal.verdicts:
            if one.subject.name == node.name and one.is_refusal and one.reason not in in_turn:
                sections = (each for each in found.sections if each.method in {"", one.method})
                assert one.reason in {gate.reason for each in sections for gate in each.refusals}
    return proposal.command


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_explain_agrees_with_the_methods_after_every_command(seed: int, tmp_path: Path) -> None:
    path = tmp_path / "cluster.json"
    path.write_text(run(f"sim cluster --hard --nodes 8 --seed {seed} -o json", None))
    survey = from_files([path])
    view = Projection(survey.store, survey.moment)
    for owner in view.sorted(PROVISIONERS):
        on = Consolidation(enabled=True)
        view.put(changed(owner, spec__consolidation=on, spec__ttl_seconds_after_empty=None))

    while (command := compare(view)) is not None:
        view.carry_out(command, 60)


@pytest.mark.parametrize(("page", "code"), [("explain", 0), ("check", 1)])
def test_the_example_in_the_docs_is_what_is_printed(page: str, code: int) -> None:
    text = (ROOT / f"docs/{page}.md").read_text()
    call = re.findall(r"^unmoor (.*) --from examples/", text, re.MULTILINE)[0]

    assert re.findall(r"```text\n(.*?)```", text, re.DOTALL)[0] in run(call, code=code)


def test_a_cluster_of_node_pools_is_explained_in_their_terms() -> None:
    pool = json.loads(run("explain nodepool default -o json", KARPENTER))
    name = pool["sections"][-1]["gates"][0]["evidence"]["names"].split(",")[0]

    said = run(f"explain node/{name}", KARPENTER).partition("As of")[0]

    assert pool["object"] == "nodepool/default"
    assert "NodePool default" in said
    assert not re.search(r"(?i)provisioner|ttlSeconds", said)


@pytest.mark.parametrize(
    ("call", "code", "said"),
    [
        ("explain pod/cart", 1, "did you mean shop/cart-"),
        ("explain service/x", 2, "cannot explain 'service/x'"),
        ("explain provisioner/btach", 1, "did you mean batch?"),
        ("explain pod/default/profiler", 0, "it has no controller"),
        ("check --ignore nothing", 2, "no rule 'nothing'"),
        ("check --ignore pdb-never-allows:pdb/shop/* --ignore pdb-single-replica", 0, "warnings"),
        ("check --ignore pod-immovable --fail-on never -o json", 0, '"passed": true'),
    ],
)
def test_exit_codes_and_messages(call: str, code: int, said: str) -> None:
    assert said in run(call, code=code)


def test_check_does_not_pass_a_dump_without_budgets(tmp_path: Path) -> None:
    path = sample_with(tmp_path / "dump.json", without="PodDisruptionBudget")

    assert run("check --ignore pod-immovable", path, 1).startswith("The input is incomplete")


def test_history_has_the_real_saving_beside_the_predicted_one(tmp_path: Path) -> None:
    command = {
        "apiVersion": "unmoor.dev/v1alpha1",
        "kind": "Disruption",
        "metadata": {"name": "c-1", "uid": "c-1"},
        "spec": {"nodes": [{"name": "a", "uid": "a"}], "savingPerHour": "0.5", "movedPods": 2},
        "status": {
            "phase": "Succeeded",
            "startedAt": "2020-01-01T00:00:00Z",
            "finishedAt": "2020-01-01T00:01:30Z",
            "actual": {"nodes": [{"name": "a", "priceUSDPerHour": "0.4", "pods": 3}]},
        },
    }
    path = sample_with(tmp_path / "dump.json", command)

    assert "c-1 Succeeded 1m30s 1 3 (2) 0.5 0.4" in " ".join(run("history", path).split())
    assert json.loads(run("history --node a --since 1h -o json", path))["commands"] == []
    assert "0.4 USD/h (292 USD a month)" in run("explain disruption/c-1", path)


async def test_a_live_cluster_is_only_listed_as_the_reader_role_allows(tmp_path: Path) -> None:
    async with loopback.cluster(tmp_path) as cluster:
        await cluster.node("a")

        for call in ("plan", "plan --delete node/a", "explain node/a", "check", "history", "dump"):
            await asyncio.to_thread(run, f"{call} --kubeconfig {cluster.kubeconfig}", None)

        assert {one.verb for one in cluster.asked} == {"list"}
        assert all(allows(one, "rbac-reader.yaml") for one in cluster.asked)


def test_a_what_if_changes_the_answer_and_is_noted() -> None:
    call, edit = "explain node/ip-10-0-13-200.ec2.internal", "pdb/shop/cart.spec.minAvailable=2"
    said = run(f"{call} --set {edit}")

    assert "blocked (pod budgets)" in run(call)
    assert "blocked (pod budgets)" not in said
    assert f"Note: what if {edit}" in said
    assert 'did you mean "shop/cart"?' in run(f"{call} --set pdb/shop/kart.spec.x=1", code=2)
