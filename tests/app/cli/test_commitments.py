"""``--commitments`` on the reports."""

import gzip
import json

import pytest
from click.testing import CliRunner

from tests.support.analysis.plan_validator.inputs import load_catalog
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.docs.commitments import FILE
from tests.tidy.tree import ROOT
from unmoor.app.cli import main
from unmoor.model.config.commitments import HEADER, SETTING
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE

pytestmark = pytest.mark.slow

SAMPLE = ROOT / "examples/sample-cluster.json.gz"
ROWS = f"{HEADER}\ncompute,,,,12,0.25,\n"


def build_settings(text):
    metadata = {"name": CONFIG_MAP_NAME, "namespace": NAMESPACE}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {SETTING: text}}


@pytest.fixture
def report(tmp_path):
    def run(*arguments, text=ROWS):
        (tmp_path / "c.csv").write_text(text, encoding="utf-16")
        options = ["--from", str(SAMPLE), "--commitments", str(tmp_path / "c.csv")]
        return CliRunner().invoke(main, [*arguments, *options], catch_exceptions=False)

    return run


def test_the_guides_plan_shows_the_unused_commitment():
    result = CliRunner().invoke(main, ["plan", "--sample", "--commitments", str(FILE)])

    assert "Savings Plans and Reserved Instances cost 8,865" in " ".join(result.stdout.split())


@pytest.mark.parametrize("row", ["reserved,m5.xlarg,,4,,37%,", "compute,,,,1,30%,2020-01-01"])
def test_a_commitment_that_does_not_count_is_a_caution_of_the_plan(report, row):
    text = " ".join(report("plan", text=f"{HEADER}\n{row}").stdout.split())

    assert "so it does not count" in text.partition("pod moves workloads down")[0]
    assert text.count("so it does not count") == 1
    assert "Reserved Instances cost 0" not in text


def test_a_plan_is_priced_by_the_bill(report):
    plan = json.loads(report("plan", "-o", "json").stdout)
    config = build_settings(ROWS)
    items = [*json.loads(gzip.decompress(SAMPLE.read_bytes()))["items"], config]

    assert plan["before"]["commitments"]["pricePerHour"] == 12
    assert any(c["savingPerHour"] != c["listSavingPerHour"] for c in plan["commands"])
    assert validate_plan(items, plan, load_catalog()) == []


def test_check_reports_unused_expired_and_unknown_commitments(report):
    rows = "compute,,,,500,30%,\ncompute,,,,1,30%,2020-01-01\nreserved,m99.large,,1,,30%,"
    text = " ".join(report("check", text=f"{HEADER}\n{rows}").stdout.split())

    assert "of the Compute Savings Plan of 500 USD/h is unused" in text
    assert "the Compute Savings Plan of 1 USD/h ended at 2020-01-02" in text
    assert "the reservation of 1 m99.large matches no offering" in text


def test_check_reports_a_reservation_that_costs_more_than_on_demand(report):
    rows = "reserved,m5.large,,2,87,,\nreserved,c5.large,,2,0.17,,\ncompute,,,,1,0%,"
    text = " ".join(report("check", text=f"{HEADER}\n{rows}").stdout.split())

    assert "2 m5.large costs 87 USD/h, but the same instances cost 0.192 USD/h on demand" in text
    assert text.count("on demand") == 1


def test_reports_name_the_columns_that_are_not_read(report):
    text = "kind,USD per hour,discount,Owner\ncompute,1,30%,finance"

    for command in ("plan", "check"):
        assert "not read: 'Owner'" in " ".join(report(command, text=text).stdout.split())


def test_check_reports_an_invalid_setting():
    sample = build_settings("nonsense")
    arguments = ["check", "--from", str(SAMPLE), "--from", "-"]

    assert "commitments-invalid" in CliRunner().invoke(main, arguments, json.dumps(sample)).stdout


def test_history_shows_the_unused_commitment(report):
    text = report("history", text=f"{HEADER}\ncompute,,,,3,0.25,").stdout

    assert "Commitments cost 3 USD/h, of which 0 USD/h is unused now." in text


def test_a_replay_adds_up_the_bill(report):
    text = f"{HEADER}\ncompute,,,,500,30%,"
    result = report("sim", "replay", "--hours", "0.02", "--churn", "0", "-o", "json", text=text)
    bill = json.loads(result.stdout)["bill"]

    assert 500 <= bill["perHourAfter"] <= bill["perHourBefore"]
    assert 9 < bill["unused"] < 10 <= bill["spent"]


def test_an_invalid_file_fails_before_the_cluster_is_read(report):
    result = report("plan", text=f"{HEADER}\ncompute,,,,ten,30%,")

    assert result.exit_code == 1
    assert "c.csv: row 2: USD per hour is 'ten'" in result.stderr
    assert "c.csv: it is empty" in report("plan", text="").stderr


def test_an_anonymized_dump_keeps_only_the_amounts(tmp_path):
    text = "Acme Corp\nid,kind,USD per hour,discount\nsp-acme,compute,3,25%"
    arguments = ["dump", str(tmp_path / "d.json"), "--anonymise", "--verify-steps", "0"]
    sources = ["--from", str(SAMPLE), "--from", "-"]
    CliRunner().invoke(main, [*arguments, *sources], json.dumps(build_settings(text)))
    dump = (tmp_path / "d.json").read_text()

    assert "compute,,,,3,0.25," in dump
    assert "acme" not in dump.lower()
