"""`check` says what the optional ranking would override, and is silent without the ranking."""

import json

import pytest

from tests.support.app.kubectl_dumps import obj, pod
from tests.support.app.running_work import settings
from tests.support.app.v1_dumps import member, node_pool, run
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

RANKED = settings(softTaints="true")
SPREAD = {"maxSkew": 1, "topologyKey": names.ZONE, "whenUnsatisfiable": "ScheduleAnyway"}
SPREADING = {"topologySpreadConstraints": [SPREAD]}
TERM = {"weight": 1, "podAffinityTerm": {"topologyKey": names.HOSTNAME}}
APART = {
    "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [TERM]}}
}
SOFT, HARD = ({"key": "gpu", "effect": effect} for effect in ("PreferNoSchedule", "NoSchedule"))
KURED = {"spec": {"taints": [{"key": "kured", "effect": "PreferNoSchedule"}]}}


def list_warnings(*items, pool=None):
    items = [pool or node_pool(weight=5), *member("a"), *items]
    findings = json.loads(run(items, "check", "-o", "json"))["findings"]
    return [f["why"] for f in findings if f["rule"] == "ranking-overrides"]


def template(**spec):
    return {"template": {"spec": pod("web", "", **spec)["spec"]}}


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([node_pool("light")], "its weight of 5, and may send new pods to the lighter pools light"),
        ([node_pool("gpu", template={"taints": [SOFT]}, weight=5)], "gpu:PreferNoSchedule"),
        ([merge(member("b")[0], KURED), member("b")[1]], "kured:PreferNoSchedule"),
        ([pod("web", "a", **APART)], "shop/web"),
        ([obj("Deployment", "web", spec={"replicas": 0} | template(**SPREADING))], "deployment/"),
        ([obj("CronJob", "web", spec={"jobTemplate": {"spec": template(**APART)}})], "cronjob/"),
    ],
)
def test_an_override_is_reported_only_where_the_ranking_is_on(items, expected):
    annotated = merge(
        node_pool(weight=5), {"metadata": {"annotations": {names.SOFT_TAINTS: "true"}}}
    )

    [warning] = list_warnings(RANKED, *items)

    assert expected in warning
    assert list_warnings(*items, pool=annotated) == [warning]
    assert list_warnings(*items) == []


@pytest.mark.parametrize(
    "item",
    [
        node_pool("apart", template={"taints": [SOFT, HARD]}),
        pod("web", "a", **APART, tolerations=[{"operator": "Exists"}]),
        pod("web", "", **APART, nodeSelector={names.NODE_POOL: "other"}),
        pod(
            "web", "a", topologySpreadConstraints=[SPREAD | {"whenUnsatisfiable": "DoNotSchedule"}]
        ),
    ],
)
def test_what_the_ranking_cannot_override_is_not_reported(item):
    assert list_warnings(RANKED, item) == []
