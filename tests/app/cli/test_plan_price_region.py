"""A plan flags prices that are from a region other than the cluster's."""

import json

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, node_with_claim, pool
from unmoor.app.cli import main

IRELAND = encode_list(pool(), *node_with_claim("a"))
VIRGINIA = IRELAND.replace(b"eu-west-1", b"us-east-1")
CAVEAT = "The prices are those of us-east-1, not of the cluster's region."


def plan(dump, *arguments):
    result = CliRunner().invoke(main, ["plan", "--from", "-", *arguments], input=dump)
    assert result.exit_code == 0, result.output
    return " ".join(result.stdout.split())


def test_the_headline_names_the_region_in_text_html_and_json():
    assert CAVEAT in plan(IRELAND).partition(" ! ")[0]
    assert CAVEAT in plan(IRELAND, "-o", "html")
    assert json.loads(plan(IRELAND, "-o", "json"))["substitutePriceRegion"] == "us-east-1"


def test_cluster_in_catalog_region_has_no_caveat():
    assert CAVEAT not in plan(VIRGINIA)
    assert "substitutePriceRegion" not in json.loads(plan(VIRGINIA, "-o", "json"))


@pytest.mark.parametrize("keep_rest", [False, True])
def test_custom_prices_need_caveat_only_with_keep_rest(tmp_path, keep_rest):
    path = tmp_path / "prices.csv"
    path.write_text("type,zone,capacity type,USD per hour\nm5.2xlarge,*,on-demand,0.5\n")

    text = plan(IRELAND, "--prices", str(path), *["--keep-rest"] * keep_rest)

    assert "save 365 USD a month" in text
    assert (CAVEAT in text) is keep_rest
