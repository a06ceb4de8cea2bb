"""``unmoor sim replay --trace``."""

import json

import pytest
from click.testing import CliRunner

from unmoor.app.cli import main
from unmoor.sim.traces.generator import RolloutEvent, generate_trace

HOURS, DEPLOYMENTS = 0.08, 15


def invoke(*args):
    return CliRunner().invoke(main, ["sim", "replay", *args])


def replay(trace, *args):
    size = (f"--hours={HOURS}", f"--deployments={DEPLOYMENTS}")
    result = invoke(f"--trace={trace}", *size, "--output=json", *args)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


@pytest.mark.slow
def test_trace_reports_spend_evictions_and_price_over_time():
    events = generate_trace("services", 1, HOURS * 3600, DEPLOYMENTS).events
    assert any(isinstance(event, RolloutEvent) for event in events)

    report = replay("services")

    figures, series = report["figures"], report["priceSeries"]
    assert [sample["atSeconds"] for sample in series] == [0, 60, 120, 180, 240, 288]
    assert series[0]["pricePerHour"] == figures["pricePerHourBefore"]
    assert (series[-1]["spent"], series[-1]["evictions"]) == (
        figures["spent"],
        figures["evictions"],
    )
    assert figures["evictions"] > 0
    assert (figures["churnEvents"], figures["multiReplicaDowntimeSeconds"]) == (len(events), 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trace", "edit"),
    [
        ("services", "settings.unmoor.paused=true"),
        ("openb", "nodepool/default.spec.disruption.consolidateAfter=Never"),
    ],
)
def test_set_changes_the_cluster_of_a_trace(trace, edit):
    figures = replay(trace, "--set", edit)["figures"]

    assert (figures["commands"], figures["evictions"], figures["unplannedNodes"]) == (0, 0, 0)
    assert figures["singleReplicaDowntimeSeconds"] == 0
    assert figures["spent"] > 0


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("--trace=services", "--churn=0.2"), "remove --churn"),
        (("--trace=services", "--sample"), "remove --sample"),
        (("--sample", "--deployments=5"), "add --trace services"),
    ],
)
def test_options_that_would_be_ignored_are_refused(args, message):
    result = invoke(*args)

    assert result.exit_code == 2
    assert message in result.output


@pytest.mark.parametrize(
    ("edit", "error"),
    [
        ("nodepool/typo.spec.weight=1", 'unknown nodepool "typo"'),
        ("settings.typo=1", 'unknown setting "typo"'),
    ],
)
def test_a_wrong_edit_fails_before_the_workloads_are_provisioned(edit, error, monkeypatch):
    monkeypatch.delattr("unmoor.sim.traces.objects.build_batches")

    result = invoke("--trace=services", "--set", edit)

    assert result.exit_code == 2
    assert error in result.output
