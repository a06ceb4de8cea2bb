"""A file of replica counts is read as people and spreadsheets save it."""

import pytest

from unmoor.errors import Failure
from unmoor.sim.demand.csv_file import HEADER, read_recording


@pytest.fixture
def read(tmp_path):
    def read(text, encoding="utf-8"):
        (tmp_path / "demand.csv").write_bytes(text.encode(encoding))
        return read_recording(str(tmp_path / "demand.csv"))

    return read


def get_changes(recording):
    return {
        f"{name.namespace}/{name.name}": [(at - recording.start_s, n) for at, n in series.changes]
        for name, series in recording.series.items()
    }


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize(
    "text",
    [
        f"{HEADER}\n2027-06-30T23:55:00Z,shop,web,4\n2027-07-01T02:00:00+02:00,shop,web,9\n",
        (
            "sep=;\r\nÜbersicht;;;\r\n\r\nWorkload;Date;Time;Replicas;Note\r\n"
            "Shop/Web;01.07.2027;00:00;9,00;x\r\n;;;;\r\nshop/web;30.06.2027;23:55;4,00\r\nTotal;;;13"
        ),
        "Time\tshop/web\tshop/idle\n6/30/2027 11:55 PM\t4\t\n7/1/2027 12:00 AM\t9\t#N/A\n",
        "timestamp,namespace,deployment,value\n1814399700,shop.,web,4E+00\n1814400000000,shop,web,9.0",
        f"{HEADER}\n46568.996527778,shop,web,4\n{HEADER}\n46569,shop,web,9\n46569,shop,web,9",
        f"{HEADER}\n1814399700,shop,deployment.apps/web,4\n1814400000,shop,deploy/web,9",
        "time,deployment/shop/web\n1814399700,4\n1814400000,9",
        '"Time","{deployment=""web"", a=""b/c"", namespace=""shop""}"\n1814399700,4\n1814400000,9',
    ],
)
def test_every_form_gives_the_same_changes(read, text, encoding):
    recording = read(text, encoding)

    assert get_changes(recording) == {"shop/web": [(0, 4), (300, 9)]}
    assert (recording.start_s, recording.duration_s) == (1814399700, 600)
    assert list(recording.describe_problems(recording.series)) == []


def test_the_order_of_day_and_month_does_not_matter_within_one_day(read):
    recording = read("time,shop/web\n01/02/2027 08:00,1\n01/02/2027 08:01,2")

    assert get_changes(recording) == {"shop/web": [(0, 1), (60, 2)]}


@pytest.mark.parametrize(("title", "name"), [("web", "/web"), ("shop/web", "shop/web")])
def test_a_column_needs_no_namespace_and_those_left_out_are_named(read, title, name):
    recording = read(f"Date,Monday\nTime,{title},cart,Note,Total\n2027-06-30,1,2,sale,3")

    assert get_changes(recording) == {name: [(0, 1)], "/cart": [(0, 2)]}
    assert "column note is left out (row 3: the replicas are 'sale'" in recording.notes[0]
    assert recording.notes[1].endswith("left out: Total")


def test_a_workload_may_be_called_total(read):
    recording = read("workload,time,replicas\ntotal,2027-06-30,3\nTotal,,3")

    assert get_changes(recording) == {"/total": [(0, 3)]}


def test_a_kind_may_be_abbreviated_and_a_namespace_may_be_called_deploy(read):
    recording = read("time,kind,workload,replicas\n2027-06-30,sts,deploy/db,3")

    assert list(recording.series) == [("statefulset", "deploy", "db")]


def test_gaps_and_contradictions_are_named(read):
    rows = ["08:00,1,1", "08:05,2,1", "08:05,3,1", "08:10,,1", "08:15,,1", "08:20,,1", "08:25,3,1"]
    recording = read("time,a/web,a/db\n" + "\n".join(f"2027-06-30 {row}" for row in rows))

    gap, conflict = recording.describe_problems(recording.series)

    assert get_changes(recording) == {"a/web": [(0, 1), (300, 3)], "a/db": [(0, 1)]}
    assert "gaps for a/web, in which" in gap
    assert gap.endswith("lasts 20m from 2027-06-30T08:05:00Z")
    assert conflict.endswith("for a/web; the highest is used")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "it has no header"),
        ("time,namespace,app,replicas\n2027-06-30,a,web,1", "it has no header"),
        ("time,web\n2027-06-30,2.5", "row 2: the replicas are '2.5'"),
        ("PK\3\4", "save it as CSV"),
        (HEADER, "it has no replica counts"),
        (f"{HEADER},count", "row 1: two columns give the replicas"),
        (f"{HEADER}\n2027-06-30,a,web,-1", "row 2: the replicas are '-1'; use a whole number"),
        (f"{HEADER}\n2027-06-30,a,web,2.5", "the replicas are '2.5'"),
        (f"{HEADER}\n2027-06-30,a,web,999999", "from 0 to 150000"),
        (f"{HEADER}\n2027-06-30,a,web,1.000", "'.' may separate thousands"),
        (f"{HEADER}\n2027-06-30,a,web,1,000", "row 2: it has 5 cells"),
        (f"{HEADER}\n2027-06-30,a,,1", "row 2: the workload is missing"),
        (f'{HEADER}\n2027-06-30,a,"web,1', "close all quotes"),
        (f"{HEADER}\n2027-06-30,a,web,1\nnoon,a,web,1", "row 3: the time is 'noon'"),
        (f"{HEADER}\n1.8144E+12,a,web,1", r"the time is '1.8144E\+12'"),
        (f"{HEADER}\n{'9' * 400},a,web,1", "row 2: the time is"),
        (f"{HEADER}\n1/2/2027,a,web,1\n1/3/2027,a,web,2", "row 2: the day and the month of"),
    ],
)
def test_an_error_names_its_cause(read, text, message):
    with pytest.raises(Failure, match=f"--demand .*demand.csv: .*{message}"):
        read(text)
