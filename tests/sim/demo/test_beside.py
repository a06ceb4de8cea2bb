"""``unmoor demo --only beside``."""

import pytest

from tests.support.sim.demo import ROOT, SHOP, parse_result, run_demo
from unmoor.sim import virtual_time
from unmoor.sim.demo.beside import CHECKOUT, BesideDemo
from unmoor.sim.manifests.reader import read_manifests


@pytest.mark.slow
def test_the_checks_pass_and_the_price_falls_with_another_seed():
    report = parse_result(run_demo("--only=beside", "--seed=2", "-o", "json"))

    assert report["held"], report["beside"]["checks"]
    assert "checks" not in report
    price = report["beside"]["usd_per_h"]
    assert price["start"] > price["adopt"] >= price["surge"] > price["release"] > 0


@pytest.mark.slow
def test_replica_that_cannot_surge_fails_its_check():
    objects = read_manifests(ROOT / "examples/beside")
    dict(objects)[CHECKOUT]["spec"]["strategy"] = {"type": "Recreate"}

    async def run():
        return await BesideDemo(1, print, print).run(objects)

    failed = [check.description for check in virtual_time.run(run()).checks if not check.passed]
    assert "the single replica moved without downtime" in failed


@pytest.mark.parametrize("argument", [str(SHOP), "--prices=+5%"])
def test_folder_and_prices_are_rejected(argument):
    result = run_demo("--only=beside", argument)

    assert result.exit_code == 2
    assert "--only beside uses its own cluster" in result.output
