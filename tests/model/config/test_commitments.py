"""Reading the commitments file, and the setting that holds it."""

from datetime import UTC, datetime

import pytest

from tests.support.docs.commitments import EXAMPLE, FILE
from unmoor.model.config import settings
from unmoor.model.config.commitments import HEADER, SETTING, Commitments
from unmoor.model.config.commitments_file import CommitmentError, parse_commitments

SPREADSHEET = (
    "\ufeffAWS commitments, shop cluster;;;;;;;\r\n;;;;;;;\r\n"
    "ID;Type;Instance Type;Availability Zone;Qty;Hourly commitment (USD);Discount;End date\r\n"
    "sp-1;Compute Savings Plan;-;;;10,00 $;30,0 %;30.06.2029\r\n"
    "sp-2;EC2Instance;C6i;;;1,50 $;0,38;12/31/2028\r\n"
    "ri-1;RI;m5.xlarge;;4;;37;31-Mar-2028\r\n"
    'ri-2;"Reserved Instances";r6i.large;us-east-1a;2;0,16;;46843\r\n'
    ";;;;;;;\r\nTotal;;;;6;11,66;;\r\n"
)


def test_the_guide_shows_the_example_file():
    plan, family, regional, zonal = parse_commitments(EXAMPLE).entries

    assert FILE.read_text() == EXAMPLE
    assert (plan.usd_per_h, plan.discount) == (10, 0.3)
    assert plan.until == datetime(2029, 7, 1, tzinfo=UTC)
    assert [c.scope for c in (plan, family, regional, zonal)] == [
        ("", ""),
        ("c6i", ""),
        ("m5", ""),
        ("r6i.large", "us-east-1a"),
    ]


def test_a_file_from_a_spreadsheet_and_the_written_form_mean_the_same():
    expected = parse_commitments(EXAMPLE)

    assert parse_commitments(SPREADSHEET) == expected
    assert parse_commitments(str(expected)) == expected


@pytest.mark.parametrize(
    ("row", "message"),
    [
        ("spot,,,,1,30%,", "row 2: kind is 'spot'; use compute"),
        ("compute,,,,1,,", "discount is missing"),
        ("compute,,,,1,100%,", "discount is '100%'; use a percentage up to 90%"),
        ("compute,,,,-1,30%,", "USD per hour is '-1'"),
        ("compute,,,,1e99,30%,", "USD per hour is '1e99'"),
        ('compute,,,,"1,500",30%,', "may separate thousands"),
        ("compute,,,,1,5,30%,2029-01-01", "has 8 cells"),
        ("compute,m5,,,1,30%,", "instance type is 'm5'; leave it empty"),
        ("compute,,,,1,30%,01/02/2029", "the day and the month can be swapped"),
        ("compute,,,,1,30%,soon", "until is 'soon'"),
        ("ec2-instance,m5.large,,,1,30%,", "instance family"),
        ("reserved,m5,,1,,30%,", "with its size"),
        ("reserved,m5.large,,,,30%,", "count is missing"),
        ("reserved,m5.large,,1,1,30%,", "give either"),
        ("reserved,m5.large,us-east-1,1,,30%,", "zone is 'us-east-1'"),
        ('compute,"', "close all quotes"),
    ],
)
def test_an_error_names_the_cell_and_the_remedy(row, message):
    with pytest.raises(CommitmentError, match=message):
        parse_commitments(f"{HEADER}\n{row}\n")


@pytest.mark.parametrize("text", ["compute,,,,10,30%,", "x" * 200_000, '{"kind": "compute"}'])
def test_other_text_is_rejected(text):
    with pytest.raises(CommitmentError, match="no header"):
        parse_commitments(text)


def test_an_invalid_setting_keeps_the_last_valid_one_or_is_marked():
    valid, _ = settings.read({SETTING: EXAMPLE})
    kept, [error] = settings.read({SETTING: f"{HEADER}\nspot"}, valid)
    unknown, _ = settings.read({SETTING: f"{HEADER}\nspot"})

    assert kept.commitments == valid.commitments
    assert "keeping the last valid one; row 2: kind is 'spot'" in str(error)
    assert "row 2" in unknown.commitments.problem
    assert settings.read({}, unknown)[0].commitments == Commitments()
