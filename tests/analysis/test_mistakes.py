"""What a user wrote for unmoor either takes effect or is reported."""

import json

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, load_snapshot, obj, pod
from tests.support.app.v1_dumps import ALL, member, node_pool, plan, read_report, run
from unmoor.analysis.mistakes.objects import list_mistakes
from unmoor.app.cli import main
from unmoor.model import handover, names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.sim.apiserver.json_patch import merge

WINDOWS = {names.MAINTENANCE_WINDOWS: "{days: sat, start: '22:00', end: '04:00'} # acme"}
KEEP, PAUSE = {names.DO_NOT_DISRUPT: "true"}, {names.PAUSED: "true"}
PAUSE_ALL = {"unmoor.paused": "true"}
ON_POOL, VOID = "provisioner-annotation", "protection-ignored"


def pool(own=None, template=None, labels=None, **spec):
    meta = {"annotations": own, "labels": labels}
    changes = {"metadata": meta, "spec": {"template": {"metadata": {"annotations": template}}}}
    return merge(node_pool(**spec), changes)


def annotated(annotations=None, on_claim=None):
    own, claim = member("a", annotations=annotations)
    return [own, merge(claim, {"metadata": {"annotations": on_claim or {}}})]


def workload(own=None, template=None):
    """Return a Deployment, with the ReplicaSet and the pod that inherit its annotations."""

    def owned_by(kind):
        owner = {"apiVersion": "apps/v1", "kind": kind, "name": "web", "uid": f"{kind}-web"}
        return {"ownerReferences": [owner | {"controller": True}]}

    spec = {"template": {"metadata": {"annotations": template}}}
    return [
        obj("Deployment", "web", {"annotations": own}, spec=spec),
        obj("ReplicaSet", "web", {"annotations": own} | owned_by("Deployment"), spec=spec),
        merge(pod("web-1", "a", template), {"metadata": owned_by("ReplicaSet")}),
    ]


def config(data, namespace="karpenter", name=CONFIG_MAP_NAME):
    return obj("ConfigMap", name, {"namespace": namespace}, data=data)


def check(items, *flags):
    return json.loads(run(items, "check", "-o", "JSON", *flags))


@pytest.mark.parametrize(
    ("items", "rule", "text"),
    [
        ([pool(template=WINDOWS), *annotated(WINDOWS, WINDOWS)], ON_POOL, "of the pool itself"),
        ([pool({"unmoor.dev/window": "x"})], ON_POOL, "did you mean unmoor.dev/windows?"),
        ([pool({"unmoor.dev/maintenance-windows": "x"})], ON_POOL, "mean unmoor.dev/windows?"),
        ([pool({"unmoor.io/Paused": "true"})], ON_POOL, "did you mean unmoor.dev/paused?"),
        ([pool(PAUSE_ALL)], ON_POOL, "did you mean unmoor.dev/paused?"),
        ([pool({names.OBSERVED: "true"})], ON_POOL, "did you mean unmoor.dev/observe?"),
        ([pool({names.MAINTENANCE_WINDOWS: "[]"})], ON_POOL, "allowed at any time"),
        (
            [pool({names.MAINTENANCE_WINDOWS: "{start: '22:00', end: '04:00', timeZone: EST}"})],
            "window-ignores-dst",
            "America/New_York",
        ),
        ([pool({names.BUDGETS: "[]"})], ON_POOL, "spec.disruption.budgets"),
        ([pool({names.PAUSED: "until=soon"})], ON_POOL, "does not expire"),
        ([pool(labels=PAUSE)], ON_POOL, "ignored as a label"),
        ([pool(KEEP)], ON_POOL, "the pool's template"),
        ([pool({"unmoor.dev/eviction-cost": "1h"})], "key-ignored", "setting unmoor.evictionCost"),
        ([pool({"unmoor.dev/team": "shop"})], "key-ignored", "unknown annotation"),
        ([pool({names.PAUSED: "no"})], "pause-invalid", 'use "false"'),
        (
            [pool(), *annotated({names.PAUSED: "reason=x, until=2027-01-01"})],
            "pause-invalid",
            "order",
        ),
        ([pool(), *annotated(on_claim=PAUSE)], VOID, "nodeclaim/"),
        ([pool(), *annotated({names.DO_NOT_REPAIR: "True"})], "do-not-disrupt-invalid", "node/a"),
        (workload(KEEP), VOID, "deployment/shop/web: metadata.annotations"),
        (workload(template={"karpenter.sh/do-not-distrupt": "true"}), VOID, "spec.template"),
        (workload(template={names.DO_NOT_DISRUPT: "1d"}), "do-not-disrupt-invalid", "24h"),
        (workload({names.SURGE: "yes"}), "surge-impossible", "best-effort"),
        ([obj("Namespace", "shop", {"labels": {names.SURGE: "true"}})], VOID, "as a label"),
        ([config(PAUSE_ALL, "kube-system")], "settings-ignored", "--namespace kube-system"),
        ([config(PAUSE_ALL, name="unmoor")], "settings-ignored", "--settings-name unmoor"),
        ([config({"paused": "true"})], "setting-invalid", "did you mean unmoor.paused?"),
        ([config({"UNMOOR_MAX_WAIT": "1h"})], "setting-invalid", "did you mean unmoor.maxWait?"),
        ([config({"unmoor.maxWait": "long"})], "setting-invalid", "use a duration"),
        ([config({"unmoor.paused": "until=soon"})], "pause-invalid", "without an end"),
        ([config({"aws.nodeNameConvention": "ip-name"})], "key-ignored", "not a setting"),
    ],
)
def test_a_mistake_is_reported_once(items, rule, text):
    [mistake] = list_mistakes(load_snapshot(*items).store)

    assert mistake.rule == rule
    assert text in str(mistake)


@pytest.mark.parametrize(
    "items",
    [
        [pool(WINDOWS, PAUSE), *annotated(PAUSE, PAUSE)],
        [pool(template=KEEP), *annotated(on_claim=KEEP)],
        [pool(), *annotated({names.REPLACEMENT: "true"})],
        [pool({"example.com/paused": "1", "paused": "1", "karpenter.sh/disruption": "1"})],
        [*workload(KEEP, KEEP), obj("Service", "web", {"annotations": KEEP})],
        workload({names.SURGE: "Best-Effort"}),
        [config({"unmoor.json": "{}", "paused": "true"}, name="dashboards")],
    ],
)
def test_what_takes_effect_or_belongs_to_another_tool_is_not_reported(items):
    assert list_mistakes(load_snapshot(*items).store) == []


@pytest.mark.parametrize(
    "item",
    [
        pool({names.MAINTENANCE_WINDOWS: "saturday"}),
        pool({names.REPAIR: "["}),
        pool(disruption={"budgets": [handover.ZERO_BUDGET]}),
        pool(
            {names.ADOPTED: "True"}, disruption={"budgets": [ALL, handover.ZERO_BUDGET], "new": 1}
        ),
        config({"paused": "true"}),
    ],
)
def test_check_fails_on_a_manifest_that_freezes_a_pool_or_voids_a_protection(item):
    report = check([item])

    assert (report["passed"], report["counts"]["error"], report["input"]["isSafe"]) == (
        False,
        1,
        True,
    )


@pytest.mark.parametrize(("value", "count"), [("soon", 1), ("1 day", 0)])
def test_standalone_mode_reads_a_valid_drain_deadline(value, count):
    snapshot = load_snapshot(pool(), *annotated({names.DRAIN_DEADLINE: value}), mode="standalone")

    assert ["such as 10m" in m.remedy for m in list_mistakes(snapshot.store)] == [True] * count


def test_the_short_plan_shows_a_mistake():
    assert "of the pool itself" in read_report([pool(template=WINDOWS), *annotated()], "plan")


def test_settings_without_a_namespace_apply():
    result = plan([pool(), *annotated(), config(PAUSE_ALL, None)])

    assert result["commands"] == []
    assert any("has no namespace" in warning for warning in result["warnings"])


@pytest.mark.parametrize("flags", [(), ("--anonymize",)])
def test_a_dump_keeps_the_mistakes(tmp_path, flags):
    own = WINDOWS | {
        "unmoor.io/paused": "true",
        names.REPAIR: "{type: ready, status: false, for: 1d}",
    }
    items = [pool(own), *annotated(), config({"paused": "acme"}), config(PAUSE_ALL, "kube-system")]
    path = tmp_path / "dump.json"

    result = CliRunner().invoke(
        main, ["dump", str(path), "--from=-", *flags], input=encode_list(*items)
    )

    assert result.exit_code == 0, result.output
    errors = [f["rule"] for f in check(path.read_text())["findings"] if f["severity"] == "error"]
    assert errors == [ON_POOL, "setting-invalid", "settings-ignored"]
    if flags:
        assert "acme" not in path.read_text()
    else:
        assert "the cluster is paused" in read_report(
            path.read_text(), "explain", "node/a", "--namespace=kube-system"
        )


@pytest.mark.parametrize(
    ("item", "advice"),
    [
        (config({"unmoor.paused": True}), "data[unmoor.paused] is true, but it must be a string"),
        (config({"unmoor.paused": True}, name="unmoor"), "put the value in quotes"),
        (pool({names.MAINTENANCE_WINDOWS: [{"start": "22:00"}]}), "write | after the key"),
    ],
)
def test_an_unquoted_value_gets_advice(item, advice):
    report = check([node_pool("other"), item])

    assert not report["passed"]
    assert advice in report["input"]["leftOut"][0]["problem"]


def test_json_escapes_control_characters():
    name = "w\u009b\u202e\x7f\U000e0001"

    text = run([pool(), *annotated(), pod(name, "a")], "plan", "-o", "json")

    assert text.strip().isprintable()
    assert name in json.dumps(json.loads(text), ensure_ascii=False)
