"""A plan says prominently when its prices are from another region than the cluster's."""

import json

import pytest
from click.testing import CliRunner

from tests.app.survey.dumps import claimed, listed, pool
from unmoor.app.cli import main

IRELAND = listed(pool(), *claimed("a"))
VIRGINIA = IRELAND.replace(b"eu-west-1", b"us-east-1")
CAVEAT = "Uses us-east-1 prices"


def plan(dump, *arguments):
    result = CliRunner().invoke(main, ["plan", "--from", "-", *arguments], input=dump)
    assert result.exit_code == 0, result.output
    return " ".join(result.stdout.split())


def test_the_headline_names_the_region_in_text_html_and_json():
    assert f"unverified. {CAVEAT}" in plan(IRELAND)
    assert f"unverified. {CAVEAT}" in plan(IRELAND, "-o", "html")
    assert json.loads(plan(IRELAND, "-o", "json"))["substitutePriceRegion"] == "us-east-1"


def test_a_cluster_in_the_catalogues_region_has_no_caveat():
    assert CAVEAT not in plan(VIRGINIA)
    assert "substitutePriceRegion" not in json.loads(plan(VIRGINIA, "-o", "json"))


@pytest.mark.parametrize("keeps_rest", [False, True])
def test_own_prices_need_the_caveat_only_if_the_catalogue_fills_in_the_rest(tmp_path, keeps_rest):
    path = tmp_path / "prices.csv"
    path.write_text("type,zone,capacity type,USD per hour\nm5.2xlarge,*,on-demand,0.5\n")

    text = plan(IRELAND, "--prices", str(path), *["--keep-rest"] * keeps_rest)

    assert "save 365 USD a month" in text
    assert (CAVEAT in text) is keeps_rest
