"""Price lists as users export them give the right price, or a warning that names the cause."""

import pytest

from tests.support.app.v1_dumps import member, node_pool, plan
from unmoor.errors import Failure
from unmoor.inputs.files import MAX_FILE_BYTES
from unmoor.model import names
from unmoor.model.cloudprovider import price_file
from unmoor.model.cloudprovider.pricing import PriceError
from unmoor.snapshot.instance_types import PriceSource

HEADER = "type,zone,capacity type,USD per hour\n"
ROW = "m5.2xlarge,*,on-demand,0.5\n"


def plan_with(tmp_path, text):
    (path := tmp_path / "prices.csv").write_text(text)
    items = [node_pool(), *member("a", labels={names.ZONE_ID: "euw1-az1"})]
    result = plan(items, f"--prices={path}", "--keep-rest", "--steps=1")
    return result["before"]["pricePerHour"], [w for w in result["warnings"] if "prices.csv" in w]


@pytest.mark.parametrize(
    "text",
    [
        "Instance Type,Region,Capacity Type,Price\nm5.2xlarge,eu-west-1,OnDemand,0.5",
        "instance_type,price\nm5.2xlarge,0.5",
        "Name;API Name;On-Demand Price ($/hr);Spot price\nM5 Double;m5.2xlarge;0,5;0,2",
        "type,region,zone,price per hour\nm5.2xlarge,eu-west-1,,0.5",
        f"{HEADER}m5.2xlarge,euw1-az1,on-demand,0.5",
    ],
)
def test_usual_columns_are_read(tmp_path, text):
    price, warnings = plan_with(tmp_path, text)

    assert price == 0.5
    assert [w.partition("not read: ")[2] for w in warnings] == ["'Name'"] * text.startswith("Name;")


@pytest.mark.parametrize(
    ("row", "cause"),
    [
        ("m5.large,*,on-demand,", "skipped row 3 (no price)"),
        ("m5.large,us-east-2,spot,0.05", "the cluster is not in that region or zone"),
        ("m5.large,*,on-demand,N/A", "skipped row 3 (no price)"),
        ("m5.large,*,on-demand,#DIV/0!", "skipped row 3 (the spreadsheet error #DIV/0!)"),
        ("Total,,,0.5", "skipped row 3 (a total)"),
        (",,,0.5", "skipped row 3 (a total)"),
        ("m5.large,*,on-demand,70.08", "far from the catalog's: m5.large (70.08 instead of 0.096)"),
        ("m5.large,euw1-az2,on-demand,0.1", "which zone has that zone ID"),
    ],
)
def test_one_odd_row_gets_a_warning(tmp_path, row, cause):
    price, [warning] = plan_with(tmp_path, HEADER + ROW + row)
    assert price == 0.5
    assert cause in warning
    assert "catalogue" not in warning


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("type,kind,price\nm5.large,Spot,0.1", "looks like a capacity type"),
        ("type,where,price\nm5.large,eu-west-1a,0.1", "looks like a zone"),
        ("type,price,cost\nm5.large,0.1,0.2", "invalid header"),
        ("type,price per month\nm5.large,70", "invalid header"),
    ],
)
def test_unclear_columns_are_not_guessed(text, cause):
    with pytest.raises(PriceError, match=cause):
        price_file.read("p.csv", text)


EXCERPT = """\
"FormatVersion","v1.0"
"SKU","OfferTermCode","TermType","PricePerUnit","Instance Type","MarketOption"
"A","B","OnDemand","0.5","m5.2xlarge","OnDemand"
"""


def test_an_excerpt_of_the_bulk_price_list_is_read():
    assert price_file.read("p.csv", EXCERPT).listed == {("m5.2xlarge", "*", "on-demand"): 0.5}


@pytest.mark.parametrize(
    ("text", "padding"),
    [
        pytest.param(EXCERPT + "C,B,OnDemand,0.045,,", 0, id="no type"),
        pytest.param(EXCERPT + "C,B,OnDemand,0,m5.2xlarge,CapacityBlock", 0, id="second row"),
        pytest.param('{"formatVersion": "v1.0", "products": {}}', 0, id="JSON"),
        pytest.param(EXCERPT, MAX_FILE_BYTES, id="too large"),
    ],
)
def test_the_bulk_price_list_is_refused_by_name(tmp_path, text, padding):
    (path := tmp_path / "index").write_text(text + " " * padding)

    with pytest.raises(Failure, match="AWS's bulk price list is not supported: copy the prices"):
        PriceSource(str(path))
