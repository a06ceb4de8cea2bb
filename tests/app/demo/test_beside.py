"""``unmoor demo --only beside``."""

import shutil

import pytest

from tests.support.app.demo import ROOT, SHOP, parse_result, run_demo
from unmoor.app.demo import beside


@pytest.mark.slow
def test_each_stage_lowers_the_price():
    report = parse_result(run_demo("--only=beside", "--seed=2", "-o", "json"))

    assert report["held"], report["beside"]["checks"]
    assert "checks" not in report
    price = report["beside"]["usd_per_h"]
    assert price["start"] > price["adopt"] > price["surge"] > price["release"] > 0


@pytest.mark.slow
def test_replica_that_cannot_surge_fails_the_demo(tmp_path, monkeypatch):
    shutil.copytree(ROOT / "examples/beside", tmp_path, dirs_exist_ok=True)
    shop = tmp_path / "2-shop.yaml"
    recreate = "replicas: 1\n  strategy: {type: Recreate}\n"
    shop.write_text(shop.read_text().replace("replicas: 1\n", recreate))
    monkeypatch.setattr(beside, "find_example", lambda _: tmp_path)

    result = run_demo("--only=beside")

    assert result.exit_code == 1
    assert "failed checks: the single replica moved without downtime" in result.stderr


@pytest.mark.parametrize("argument", [str(SHOP), "--prices=+5%"])
def test_folder_and_prices_are_rejected(argument):
    result = run_demo("--only=beside", argument)

    assert result.exit_code == 2
    assert "--only beside uses its own cluster" in result.output
