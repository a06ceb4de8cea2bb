"""The dashboard and the alerts use only metrics and labels that unmoor exports."""

import json
import re
from pathlib import Path

import pytest
import yaml

from unmoor.app.observability.metric_definitions import METRICS_BY_PREFIX, MetricType

ROOT = Path(__file__).parents[3]
FILES = ROOT / "charts/unmoor/files"
DASHBOARD = json.loads((FILES / "dashboard.json").read_text())
ALERTS = yaml.safe_load((FILES / "alerts.yaml").read_text())["groups"][0]["rules"]
ALERT_TESTS = yaml.safe_load((ROOT / "tests/e2e/alerts_test.yaml").read_text())["tests"]
QUERIES = [
    *((alert["expr"], alert["annotations"]["summary"]) for alert in ALERTS),
    *((t["expr"], t.get("legendFormat", "")) for p in DASHBOARD["panels"] for t in p["targets"]),
    *((v["query"], "") for v in DASHBOARD["templating"]["list"] if v["type"] == "query"),
]
TARGET_LABELS = {"cluster", "job", "instance", "namespace"}
"""Prometheus adds these to every series."""


def list_exported():
    yield "up", TARGET_LABELS
    for prefix, definitions in METRICS_BY_PREFIX.items():
        for metric in definitions:
            name, labels = f"{prefix}_{metric.name}", TARGET_LABELS | set(metric.labels)
            if metric.kind is MetricType.HISTOGRAM:
                yield f"{name}_bucket", labels | {"le"}
            else:
                yield name, labels


def find_unknown(query, legend=""):
    """Return the metrics and labels that do not exist. The first metric is the one aggregated."""
    exported = dict(list_exported())
    grouping = r"\b(?:by|on) \(([^)]*)\)|, (\w+)\)$"
    grouped = set(re.findall(r"\w+", " ".join(map("".join, re.findall(grouping, query)))))
    rest = re.sub(rf'{grouping}|"[^"]*"|\[[^]]*]', "", query)
    selectors = re.findall(r"\b(?!(?:and|or|unless|offset)\b)([a-z]\w*)\b(?! *\()(\{[^}]*})?", rest)
    unknown = grouped - exported.get(selectors[0][0], set())
    for name, matchers in selectors:
        unknown |= (
            set(re.findall(r"\w+", matchers)) - exported[name] if name in exported else {name}
        )
    return unknown | (set(re.findall(r"\{\{(?: \$labels\.)?(\w+)", legend)) - grouped)


@pytest.mark.parametrize(("query", "legend"), QUERIES, ids=range(len(QUERIES)))
def test_query_uses_exported_metrics_and_labels(query, legend):
    assert find_unknown(query, legend) == set()


@pytest.mark.parametrize(
    ("query", "legend"),
    [
        ("unmoor_leader or wrong", ""),
        ('sum(rate(wrong{job="a"}[5m]))', ""),
        ('unmoor_leader{job="a", wrong!="b"}', ""),
        ("sum by (job, wrong) (unmoor_leader)", ""),
        ("label_values(unmoor_leader, wrong)", ""),
        ("sum by (job) (unmoor_leader)", "{{ $labels.wrong }}"),
    ],
)
def test_unknown_name_is_found(query, legend):
    assert find_unknown(query, legend) == {"wrong"}


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert["alert"])
def test_alert_has_a_runbook_and_unit_tests_that_fire_and_stay_quiet(alert):
    name = alert["alert"]
    cases = [case for test in ALERT_TESTS for case in test["alert_rule_test"]]

    assert alert["annotations"]["runbook"] == f"docs/operate/monitoring.md#{name.lower()}"
    assert f"\n### {name}\n" in (ROOT / "docs/operate/monitoring.md").read_text()
    assert {"exp_alerts" in case for case in cases if case["alertname"] == name} == {True, False}


@pytest.mark.parametrize("panel", DASHBOARD["panels"], ids=lambda panel: panel["id"])
def test_panel_shows_only_the_selected_clusters(panel):
    for target in panel["targets"]:
        selectors = re.findall(r"\{[^}]*}", target["expr"])

        assert {'cluster=~"$cluster"' in selector for selector in selectors} == {True}
        assert not re.search(r"\bon \((?!cluster\b)", target["expr"])
