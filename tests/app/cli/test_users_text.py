"""Names and annotations stay text in the terminal, and flags take the durations that users type."""

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, pod
from tests.support.app.v1_dumps import member, node_pool
from unmoor.app.cli import main
from unmoor.app.cli.options import DURATION
from unmoor.model import names

ESCAPES = "\x1b]0;x\x07\x9b\u202e"
SHOWN = r"\x1b]0;x\x07\x9b\u202e"


@pytest.mark.parametrize(
    "command",
    [
        ("plan", "--nodepool", "x"),
        ("plan", "--node", "a-long-node-name"),
        ("explain", "node/a-long-node-name"),
        ("explain", "node/b"),
        ("sim", "replay", "--hours=0.001", "--set", "nodepool/x.spec.weight=1"),
    ],
    ids=" ".join,
)
def test_escape_sequences_are_shown_as_text(command):
    pool = f"main{ESCAPES}"
    nodes = member(f"a-long-node-name{ESCAPES}", pool_name=pool)
    nodes += member("b", pool_name=pool, annotations={names.PAUSED: ESCAPES})
    dump = encode_list(node_pool(pool), *nodes, pod("web", "b"))
    output = CliRunner().invoke(main, [*command, "--from=-"], input=dump, color=True).output
    assert SHOWN in output
    assert output.replace("\n", "").isprintable()


@pytest.mark.parametrize(("text", "hours"), [("7d", 168), ("1d12h", 36), ("0.5d", 12), ("2h", 2)])
def test_duration_flags_accept_days(text, hours):
    assert DURATION.convert(text, None, None) == hours * 3600


def test_an_invalid_duration_is_quoted_as_it_was_typed():
    assert (
        "'7moons' is not a duration"
        in CliRunner().invoke(main, ["history", "--since=7moons"]).output
    )


def test_crds_names_the_simulators_definition():
    assert "Instance CRD" in CliRunner().invoke(main, ["crds", "--api=v1"]).stderr
    assert not CliRunner().invoke(main, ["crds", "--mode=beside"]).stderr


def test_crds_names_the_old_api_only_if_it_is_the_default():
    assert "Karpenter 0.30" in CliRunner().invoke(main, ["crds", "-ojson"]).stderr
    assert "0.30" not in CliRunner().invoke(main, ["crds", "-ojson", "--api=v1alpha5"]).stderr
