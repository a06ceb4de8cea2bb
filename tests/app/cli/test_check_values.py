"""``unmoor check`` reads values files as Helm does."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from unmoor.app.cli import main
from unmoor.snapshot.sources import chart_values

INVALID = "settings: {unmoor.evictionCost: much}"
SURGE = "settings: {unmoor.surge: all}"


@pytest.mark.parametrize(
    ("files", "code", "expected"),
    [
        (["image: {repository: r/unmoor}\nobserve: true"], 0, "has chart values"),
        (["unmoor: {replicas: 1}\nminio: {mode: standalone}"], 0, "has chart values"),
        ([f"unmoor: {{{INVALID}}}"], 1, "much"),
        ([INVALID, "settings: {unmoor.spotToSpot: true}"], 1, "much"),
        ([INVALID, "settings: {unmoor.evictionCost: null}"], 0, "has chart values"),
        ([SURGE], 0, "has chart values"),
        ([SURGE, "mode: standalone"], 1, "set the value surge.enabled to true"),
        ([SURGE, "surge: {enabled: false}"], 1, "set the value surge.enabled to true"),
        ([SURGE, "mode: standalone\nsurge: {enabled: true}"], 0, "has chart values"),
        ([f"alias: {{{SURGE}}}", "alias: {surge: {enabled: false}}"], 1, "surge.enabled"),
        (["settings: {unmoor.balanced: off}"], 1, 'write "off" in quotes'),
        (["observe: true\nsetings: {}"], 0, "the chart has no value setings"),
        (["surge: true"], 1, "invalid chart values"),
        (["replicas: 2\nsettings: {clusterName: prod}"], 1, "not a Kubernetes object"),
    ],
)
def test_values_are_merged_and_checked(tmp_path, files, code, expected):
    for index, text in enumerate(files):
        (tmp_path / f"{index}.yaml").write_text(f"{text}\n")

    result = CliRunner().invoke(
        main, ["check", *(f"--from={p}" for p in sorted(tmp_path.iterdir()))]
    )

    output = " ".join(result.output.split())
    assert expected in output
    assert "the later --from wins" not in output
    assert result.exit_code == code


def test_the_known_values_are_those_of_the_chart():
    schema = Path(__file__).parents[3] / "charts/unmoor/values.schema.json"

    assert json.loads(schema.read_text())["properties"].keys() == chart_values.KEYS
