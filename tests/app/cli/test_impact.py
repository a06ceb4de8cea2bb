"""``unmoor impact`` on the sample cluster and on dumps."""

import json
import subprocess
import sys

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, node
from tests.support.app.v1_dumps import member, node_pool, read_report
from tests.support.app.workloads import owner, replica
from unmoor.app.cli import main

CART_NODE = "ip-10-0-29-153.ec2.internal"


def impact(*arguments, items=None):
    source = "--sample" if items is None else "--from=-"
    text = None if items is None else encode_list(*items)
    return CliRunner().invoke(
        main, ["impact", source, *arguments], input=text, catch_exceptions=False
    )


def test_the_answer_comes_first_and_only_what_remains_has_a_remedy():
    result = impact()

    lines = result.stdout.splitlines()
    assert result.exit_code == 0
    assert lines[:2] == [
        "Drains take down 11 of 34 workloads today, and 1 with unmoor.",
        "2 block a drain today, and 1 with unmoor.",
    ]
    rows = {line.split()[0]: index for index, line in enumerate(lines) if line}
    assert rows["monitoring/prometheus"] < rows["shop/cms"] < rows["shop/cart"]
    assert any(line.startswith("    fix: ") for line in lines[rows["shop/cart"] :][:3])
    assert not lines[rows["shop/cms"] + 1].startswith(" ")


def test_json_has_the_selected_nodes_and_namespaces():
    report = json.loads(impact(f"node/{CART_NODE}", "-n", "shop", "-o", "json").stdout)

    [drained] = report["nodes"]
    assert drained["withUnmoor"] == {"seconds": None, "blockedBy": ["StatefulSet shop/cart"]}
    assert {workload["namespace"] for workload in report["workloads"]} == {"shop"}


@pytest.mark.parametrize(
    ("arguments", "code", "expected"),
    [
        ("-l karpenter.sh/nodepool=spot --fail-on down --fail-on blocked", 0, ""),
        (f"{CART_NODE} --fail-on blocked", 1, "--fail-on blocked applies to 1 workload"),
        ("-l karpenter.sh/nodepool=spot --fail-on limit --limit 1m", 0, ""),
        ("-l karpenter.sh/nodepool=spot --fail-on limit --limit 1s", 1, "applies to 3 nodes"),
        ("--fail-on limit", 2, "needs --limit"),
        ("--limit 0", 2, "greater than 0"),
        ("nowhere", 1, "node/nowhere not found"),
        ("-n shopp", 1, "namespace shopp not found"),
        ("-l a=b", 1, "no node matches"),
        ("-l a=(", 2, "use a form such as"),
        ("a -l a=b", 2, "either NODE... or --selector"),
    ],
)
def test_exit_code(arguments, code, expected):
    result = impact(*arguments.split())

    assert (result.exit_code, expected in result.stderr) == (code, True)


def test_an_input_without_pdbs_cannot_pass():
    items = [node("a"), node("b"), owner("web", 1), replica("web-0", "a")]

    result = impact("--fail-on", "blocked", items=items)

    assert result.exit_code == 1
    assert "the input has no PodDisruptionBudget objects" in " ".join(result.stdout.split())
    assert "--fail-on cannot pass" in result.stderr


def test_plan_points_here_if_no_pool_manages_the_nodes():
    assert "run `unmoor impact`" in read_report([node("a")], "plan")
    assert "unmoor impact" not in read_report([node_pool(), *member("a")], "plan")


@pytest.mark.slow
def test_it_needs_no_cel_library():
    program = "import sys; sys.modules['cel'] = None; from unmoor.app.cli import main; main()"

    result = subprocess.run(
        [sys.executable, "-c", program, "impact", "--sample"], capture_output=True, check=True
    )

    assert result.stdout.startswith(b"Drains take down")
