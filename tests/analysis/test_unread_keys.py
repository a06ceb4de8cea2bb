"""``check`` and ``status`` name what is not read in this mode, release or pool."""

import json

import pytest
import yaml
from click.testing import CliRunner

from tests.compatibility import record
from tests.support.app.kubectl_dumps import NOW
from tests.support.app.rollouts import annotated, busy_node, dump, rolled_pool
from tests.support.app.running_work import settings
from tests.support.app.v1_dumps import node_pool, read_report
from unmoor import __version__
from unmoor.app.cli import main
from unmoor.model import handover, keys, names
from unmoor.model.config import scopes
from unmoor.model.config.settings import BY_KEY

POOL, (NODE, *REST) = rolled_pool(), busy_node("a")
DEADLINE = {names.ROLLOUT_DEADLINE: "7d"}


def cluster(*items, mode="beside", version=__version__):
    lease = {"namespace": "karpenter", "holder": "a", "renewedAt": NOW, "durationSeconds": 15}
    own = lease | {"name": "unmoor", "mode": mode, "report": {"version": version}}
    document = json.loads(dump(*items))
    leaders = [own, lease | {"name": "karpenter-leader-election"}]
    document["unmoor"]["installation"] = {"leaders": leaders}
    return json.dumps(document)


IGNORED = {
    "annotation": (
        [POOL, annotated(NODE, {names.DRAIN_DEADLINE: "1m"}), *REST],
        ("node/a", "unmoor.dev/drain-deadline has no effect in beside mode", *DEADLINE),
    ),
    "setting": (
        [POOL, NODE, *REST, settings(drainDeadline="1m")],
        ("unmoor.drainDeadline has no effect in beside mode (standalone only)", *DEADLINE),
    ),
    "grace period": (
        [rolled_pool(template={"terminationGracePeriod": "1h"}), NODE, *REST],
        ("terminationGracePeriod (1h) applies only to new nodes", "1 existing node", *DEADLINE),
    ),
    "empty deadline": (
        [rolled_pool(annotations={names.ROLLOUT_DEADLINE: ""}), NODE, *REST],
        (*DEADLINE, "no deadline applies", "use a positive duration"),
    ),
    "misspelled key": (
        [POOL, annotated(NODE, {"unmoor.dev/replase": "true"}), *REST],
        ("node/a", "did you mean unmoor.dev/replace?"),
    ),
    "pool of Karpenter": (
        [rolled_pool(is_adopted=False, annotations=DEADLINE), NODE, *REST],
        ("not adopted, and Karpenter ignores unmoor.dev/rollout-deadline",),
    ),
    "node of Karpenter": (
        [rolled_pool(is_adopted=False), annotated(NODE, {names.REPLACE: "true"}), *REST],
        ("not adopted, and Karpenter ignores unmoor.dev/replace",),
    ),
}


@pytest.mark.parametrize("command", ["check", "status"])
@pytest.mark.parametrize(("items", "texts"), IGNORED.values(), ids=IGNORED)
def test_what_has_no_effect_is_named(command, items, texts):
    report = read_report(cluster(*items), command)

    assert [text for text in texts if text not in report] == []


@pytest.mark.parametrize(
    ("mode", "key", "is_ignored"),
    [
        ("beside", "unmoor.expirationLeadTime", False),
        ("standalone", "unmoor.expirationLeadTime", True),
        ("standalone", "unmoor.drainDeadline", False),
        ("webhook", "unmoor.webhookCordonWait", False),
        ("webhook", "timing.surgeTimeout", False),
        ("webhook", "unmoor.driftBakeTime", True),
        ("rescue", "timing.volumeDetachTimeout", False),
        ("rescue", "unmoor.maxWait", True),
    ],
)
def test_the_mode_is_that_of_the_running_controller(mode, key, is_ignored):
    config = settings() | {"data": {key: "1h"}}
    report = read_report(cluster(POOL, NODE, *REST, config, mode=mode), "check")

    assert (f"{key} has no effect in {mode} mode" in report) is is_ignored


@pytest.mark.parametrize("mode", ["beside", "webhook"])
def test_webhook_mode_ignores_the_surge_default_of_a_pool(mode):
    pool = annotated(POOL, {names.SURGE_BY_DEFAULT: "false"})
    report = read_report(cluster(pool, NODE, *REST, mode=mode), "check")

    assert (f"{names.SURGE_BY_DEFAULT} has no effect" in report) is (mode == "webhook")


@pytest.mark.parametrize("command", ["check", "status"])
@pytest.mark.parametrize(
    ("field", "value", "remedy"),
    [
        ("labels", "false", ""),
        ("labels", "False", 'use "false" to leave the namespace out'),
        ("annotations", "false", "move it to the labels"),
    ],
)
def test_only_a_label_takes_a_namespace_out_of_the_webhook(command, field, value, remedy):
    metadata = {"name": "batch", field: {names.WEBHOOK: value}}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}

    report = read_report(cluster(POOL, NODE, *REST, namespace), command)

    assert (names.WEBHOOK in report) is bool(remedy)
    assert remedy in report


@pytest.mark.parametrize("value", ["false", "flase"])
def test_a_misspelt_opt_out_of_a_node_is_reported(value):
    report = read_report(cluster(POOL, annotated(NODE, {names.WEBHOOK: value}), *REST), "check")

    assert ('use "false" to opt out' in report) is (value == "flase")


def test_a_grace_period_that_every_node_has_is_not_reported():
    members = busy_node("a", terminationGracePeriod="60m")
    pool = rolled_pool(template={"terminationGracePeriod": "1h"})

    assert "only to new nodes" not in read_report(cluster(pool, *members), "check")


@pytest.mark.parametrize("command", ["check", "status"])
@pytest.mark.parametrize(("version", "is_old"), [("", True), ("0.9.0", False), ("0.10.0", False)])
def test_a_key_that_is_newer_than_the_controller_is_named(command, version, is_old):
    items = cluster(rolled_pool(annotations=DEADLINE), NODE, *REST, version=version)
    text = "rollout-deadline needs unmoor 0.9.0, but the controller is 0.8.0 or older"

    assert (text in read_report(items, command)) is is_old


def read_interface(name):
    return record.read(record.LATEST / f"{name}.txt")


def test_every_key_and_setting_that_the_latest_release_lacks_has_a_later_first_release():
    known = read_interface("labels-and-annotations")
    had = {f"{prefix}/{name}" for prefix, own in known.items() for name in own}
    had |= read_interface("settings").keys()
    first = {spec.key: spec.since for spec in keys.USER_KEYS}
    first |= {key: scopes.SETTING_RELEASES.get(key, "") for key in BY_KEY}

    newer = {key for key, since in first.items() if scopes.is_older(record.LATEST.name, since)}
    assert newer == first.keys() - had, "set `since` in keys.py, or SETTING_RELEASES in scopes.py"


def check_manifest(manifest):
    arguments = ["check", "--from=-", "-o", "json"]
    result = CliRunner().invoke(main, arguments, input=yaml.safe_dump(manifest))
    findings = json.loads(result.stdout)["findings"]
    return result.exit_code, [f["rule"] for f in findings if f["severity"] != "info"]


@pytest.mark.parametrize(
    ("budgets", "rules"),
    [
        ([handover.DEFAULT_BUDGET, handover.ZERO_BUDGET], []),
        ([handover.ZERO_BUDGET], ["handover-without-budget"]),
        ([handover.DEFAULT_BUDGET], ["handover-incomplete"]),
        (None, ["handover-incomplete"]),
    ],
)
def test_a_wrong_adoption_in_a_manifest_fails_the_check(budgets, rules):
    pool = annotated(node_pool(disruption={"budgets": budgets}), {names.ADOPTED: "true"})

    assert check_manifest(pool) == (int(bool(rules)), rules)


@pytest.mark.parametrize(("mode", "rules"), [("beside", ["key-ignored"]), ("standalone", [])])
def test_values_of_the_chart_are_checked_for_their_mode(tmp_path, mode, rules):
    values = tmp_path / "values.yaml"
    values.write_text(json.dumps({"mode": mode, "settings": {"unmoor.drainDeadline": "1h"}}))

    result = CliRunner().invoke(main, ["check", f"--from={values}", "-o", "json"])

    assert [finding["rule"] for finding in json.loads(result.stdout)["findings"]] == rules
