"""A blocker's saving is what a person finds who lifts it in the sample dump and plans again."""

import gzip
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.tidy.tree import ROOT
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE

pytestmark = pytest.mark.e2e

SAMPLE = ROOT / "examples/sample-cluster.json.gz"
ROUNDING_USD = 0.02


def planned(path: Path, *arguments: str) -> Any:
    call = ["plan", "--from", str(path), "-o", "json", *arguments]
    return json.loads(CliRunner().invoke(main, call, catch_exceptions=False).stdout)


def lift(items: list[JSON], kind: str, name: str) -> None:
    if kind == "Setting":
        held = next((one for one in items if one["kind"] == "ConfigMap"), None)
        if held is None:
            meta = {"name": CONFIG_MAP_NAME, "namespace": NAMESPACE}
            items.append(held := {"kind": "ConfigMap", "metadata": meta, "data": {}})
        held["data"][name] = "0s"
    for one in list(items):
        meta = one["metadata"]
        called = f"{meta.get('namespace', '')}/{meta['name']}".lstrip("/")
        if (kind, one["kind"]) == ("Job", "Pod") and called.startswith(f"{name}-"):
            del meta["annotations"][names.DO_NOT_EVICT]
        elif (kind, name) != (one["kind"], called):
            continue
        elif kind == "PodDisruptionBudget":
            items.remove(one)
        elif kind == "Node":
            del meta["annotations"][names.DO_NOT_CONSOLIDATE]
        elif kind == "Provisioner":
            one["spec"] |= {"consolidation": {"enabled": True}, "ttlSecondsAfterEmpty": None}


@pytest.mark.parametrize(
    ("wait", "estimated"),
    [("15m", {"analytics/export"}), ("1h", {"shop/cart", "analytics/export"})],
)
def test_each_blocker_is_really_lifted(tmp_path: Path, wait: str, estimated: set[str]) -> None:
    exact, path = planned(SAMPLE, "--all-blockers", "--wait", wait), tmp_path / "lifted.json"
    estimates = {one["name"]: one["savingPerMonth"] for one in planned(SAMPLE)["blockers"]}
    assert estimated < {one["name"] for one in exact["blockers"]}

    for one in exact["blockers"]:
        dump = json.loads(gzip.decompress(SAMPLE.read_bytes()))
        lift(dump["items"], one["kind"], one["name"])
        path.write_text(json.dumps(dump))
        real = (
            exact["after"]["pricePerMonth"]
            - planned(path, "--wait", wait)["after"]["pricePerMonth"]
        )

        assert one["isReplanned"]
        assert one["savingPerMonth"] == pytest.approx(real, abs=ROUNDING_USD), one
        if one["name"] in estimated:  # docs/plan.md has how far the other estimates are off
            assert estimates[one["name"]] == pytest.approx(real, abs=1), one


def test_waiting_saves_what_the_wait_is_said_to_block() -> None:
    short, long = planned(SAMPLE), planned(SAMPLE, "--wait", "1h")
    [said] = (one for one in short["blockers"] if one["name"] == "unmoor.movedWorkloadRespect")
    real = short["after"]["pricePerMonth"] - long["after"]["pricePerMonth"]

    assert said["savingPerMonth"] == pytest.approx(real, abs=ROUNDING_USD)
