"""explain, check and history on whole clusters, and explain against the disruption methods."""

import asyncio
import gzip
import json
import re
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.support.app import loopback_cluster
from tests.support.app.rbac import is_allowed
from tests.support.builders import replace_fields
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.plan.projection import Projection
from unmoor.app.cli import main
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model.karpenter.provisioner import Consolidation
from unmoor.model.kinds import NODES, PROVISIONERS
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import registry as methods_registry
from unmoor.reports.render.plan_wording import RISK_PHRASES
from unmoor.snapshot.loader import from_files
from unmoor.steps.verdict import Reason

ROOT = Path(__file__).parents[3]
SAMPLE = ROOT / "examples/sample-cluster.json.gz"
KARPENTER = ROOT / "tests/data/karpenter-n100.json.gz"


def run(call: str, source: Path | None = SAMPLE, code: int = 0) -> str:
    args = [*call.split(), *(("--from", str(source)) if source else ())]
    result = CliRunner().invoke(main, args, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.stdout or result.output


def sample_with(path: Path, *extra: Any, without: str = "") -> Path:
    items = json.loads(gzip.decompress(SAMPLE.read_bytes()))["items"]
    kept = [item for item in items if item["kind"] != without]
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [*kept, *extra]}))
    return path


def check_explanations(view: Projection) -> Any:
    """Check each node's explanation against the methods' proposal; return its command."""
    ctx = DisruptionContext(
        view, view.moment, exclusions=exclusions.find_exclusions(view, {}, view.moment)
    )
    proposal = methods_registry.propose(ctx)
    candidates = (
        [candidate.name for candidate in proposal.command.nodes] if proposal.command else []
    )
    for node in view.sorted(NODES):
        explanation = explain_node(view, view.moment, node)
        if node.name in candidates:
            assert explanation.outcome in {"removable", "stays-alone" if candidates[1:] else ""}, (
                explanation
            )
        assert candidates or explanation.outcome != "removable", explanation
        # A node that only waits for this command could be removed on its own.
        deferred_reasons = (
            {Reason.AWAITING_NEXT_COMMAND, Reason.BUDGET_EXHAUSTED} if candidates else set()
        )
        for verdict in proposal.verdicts:
            if (
                verdict.subject.name == node.name
                and verdict.is_blocking
                and verdict.reason not in deferred_reasons
            ):
                sections = (
                    section
                    for section in explanation.sections
                    if section.method in {"", verdict.method}
                )
                assert verdict.reason in {
                    gate.reason for section in sections for gate in section.failures
                }
    return proposal.command


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_explain_agrees_with_methods_after_every_command(seed: int, tmp_path: Path) -> None:
    path = tmp_path / "cluster.json"
    path.write_text(run(f"sim cluster --hard --nodes 8 --seed {seed} -o json", None))
    snapshot = from_files([path])
    view = Projection(snapshot.store, snapshot.moment)
    for owner in view.sorted(PROVISIONERS):
        consolidation = Consolidation(enabled=True)
        view.put(
            replace_fields(
                owner, spec__consolidation=consolidation, spec__ttl_seconds_after_empty=None
            )
        )

    command = check_explanations(view)
    assert command is not None
    while command is not None:
        view.execute(command, 60)
        command = check_explanations(view)


def test_node_pool_cluster_is_explained_in_v1_terms() -> None:
    pool = json.loads(run("explain nodepool default -o json", KARPENTER))
    name = pool["sections"][-1]["gates"][0]["evidence"]["names"].split(",")[0]

    output = run(f"explain node/{name}", KARPENTER).partition("As of")[0]

    assert pool["object"] == "nodepool/default"
    assert "NodePool default" in output
    assert not re.search(r"(?i)provisioner|ttlSeconds", output)


@pytest.mark.parametrize(
    ("call", "code", "expected"),
    [
        ("explain pod/cart", 1, "did you mean shop/cart-"),
        ("explain service/x", 2, "cannot explain 'service/x'"),
        ("explain provisioner/btach", 1, "did you mean batch?"),
        ("explain pod/default/profiler", 0, "it has no controller"),
        ("check --ignore nothing", 2, "unknown rule 'nothing'"),
        ("check --ignore pdb-never-allows:pdb/shop/* --ignore pdb-single-replica", 0, "warnings"),
        ("check --ignore pod-immovable --fail-on never -o json", 0, '"passed": true'),
    ],
)
def test_exit_codes_and_messages(call: str, code: int, expected: str) -> None:
    assert expected in run(call, code=code)


def test_check_fails_on_dump_without_pdbs(tmp_path: Path) -> None:
    path = sample_with(tmp_path / "dump.json", without="PodDisruptionBudget")

    assert run("check --ignore pod-immovable", path, 1).startswith("The input is incomplete")


def test_history_shows_predicted_and_actual_saving(tmp_path: Path) -> None:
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


def test_history_does_not_count_an_observed_command_as_failed(tmp_path: Path) -> None:
    command = {
        "apiVersion": "unmoor.dev/v1alpha1",
        "kind": "Disruption",
        "metadata": {"name": "c-1", "uid": "c-1"},
        "spec": {"nodes": [{"name": "a", "uid": "a"}]},
        "status": {"phase": "Observed"},
    }

    output = run("history", sample_with(tmp_path / "dump.json", command))

    assert "Observe mode recorded 1 command that did not run." in output
    assert output.splitlines()[0] == run("history").splitlines()[0]


async def test_read_only_commands_only_list_within_reader_role(tmp_path: Path) -> None:
    async with loopback_cluster.serve_cluster(tmp_path) as cluster:
        await cluster.create_node("a")

        calls = ("plan", "plan --delete node/a", "explain node/a", "check", "history", "dump")
        for call in (*calls, "impact"):
            await asyncio.to_thread(run, f"{call} --kubeconfig {cluster.kubeconfig}", None)

        assert {request.verb for request in cluster.requests} == {"list"}
        assert all(is_allowed(request, "rbac-reader.yaml") for request in cluster.requests)


def test_what_if_changes_explanation_and_adds_note() -> None:
    call, edit = "explain node/ip-10-0-13-200.ec2.internal", "pdb/shop/cart.spec.minAvailable=2"
    output = run(f"{call} --set {edit}")

    assert "blocked (PDBs)" in run(call)
    assert "blocked (PDBs)" not in output
    assert f"Note: what if {edit}" in output
    assert 'did you mean "shop/cart"?' in run(f"{call} --set pdb/shop/kart.spec.x=1", code=2)


LABELS = """
    Why About Fix Since Until in ago not evaluated Planned pod destinations Closest for and why each
    does fit Nodes filtered out by more As of from prices Note unmoor explain Risks if it is removed
"""
"""The words that the text of an explanation adds to the content of its JSON."""


def split_words(text: str) -> set[str]:
    return set(re.findall(r"[\w/%]+", text))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["Node", "Pod", "Provisioner"])
def test_json_has_every_fact_of_the_text(kind: str) -> None:
    items = json.loads(gzip.decompress(SAMPLE.read_bytes()))["items"]
    subjects = [item["metadata"] for item in items if item["kind"] == kind]
    assert subjects
    for metadata in subjects[:: max(len(subjects) // 3, 1)]:
        path = filter(None, (kind.lower(), metadata.get("namespace"), metadata["name"]))
        call = f"explain {'/'.join(path)}"
        text, document = run(f"{call} -v"), json.loads(run(f"{call} -o json"))

        # The time until a timestamp follows from the timestamp.
        facts = split_words(re.sub(r"Z \((in \w+|\w+ ago)\)", "Z", text)) - split_words(LABELS)
        for risk in document.get("risks", ()):
            facts -= split_words(RISK_PHRASES[risk["kind"]])  # The JSON has the kind instead.
        assert facts <= split_words(json.dumps(document, ensure_ascii=False))
        shown = re.findall(r"^  (pass|BLOCKED|n/a|info) ", text, re.MULTILINE)
        statuses = (gate["status"] for section in document["sections"] for gate in section["gates"])
        assert shown == [status for status in statuses if status != "skip"]


def test_the_footer_fits_the_terminal() -> None:
    arguments = ["explain", "node/ip-10-0-13-200.ec2.internal", "--from", str(SAMPLE)]
    output = CliRunner().invoke(main, arguments, env={"COLUMNS": "80"}).stdout
    footer = output[output.index("As of") :].partition("Note:")[0]

    assert "prices:" in footer
    assert all(len(line) <= 80 or " " not in line for line in footer.splitlines())
