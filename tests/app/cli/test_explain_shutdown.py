"""``explain shutdown`` and the shutdown rules of ``check``, from a dump to the output."""

import json
from typing import Any

import pytest
from click.testing import CliRunner

from tests.support.app.explain_shutdown import DB, DRIVER, STORAGE, csi_plugin_pod, node_with_agent
from tests.support.app.kubectl_dumps import CREATED_AT, encode_list, node, obj
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.policy.shutdown.status import NOT_READY_MESSAGE, REJECTED_STATUS_MESSAGE

EXPLAIN = "explain shutdown node/a"
CHECK = "check --fail-on never -o json"
PERIODS = "--shutdown-grace-period 70s --shutdown-grace-period-critical-pods 10s"
ONE_PHASE = "--shutdown-grace-period-by-pod-priority 0=60"
TERMINATING = DB | {"metadata": DB["metadata"] | {"deletionTimestamp": "2020-01-01T00:00:00Z"}}


def run(call: str, *items: JSON, code: int = 0, text: str = "") -> str:
    stdin = text or encode_list(*items, *STORAGE)
    result = CliRunner().invoke(main, [*call.split(), "--from", "-"], stdin, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.stderr if code else result.stdout


def down_node(ready: str = "Unknown", effect: str = "", message: str = "", **kwargs: Any) -> JSON:
    taint = {"key": names.OUT_OF_SERVICE, "value": "nodeshutdown", "timeAdded": CREATED_AT}
    body = node("a", taints=[taint | {"effect": effect}] if effect else [], **kwargs)
    body["status"]["conditions"][0] |= {"status": ready, "message": message}
    body["status"]["volumesInUse"] = [f"kubernetes.io/csi/{DRIVER}^secret-1"]
    return body


RECORD = {
    names.OUT_OF_SERVICE_RECORD: json.dumps(
        {"by": "controller", "at": CREATED_AT, "proof": "secret", "cluster": "secret"}
    )
}
REJECTED = {"status": {"phase": "Failed", "message": REJECTED_STATUS_MESSAGE}}
CASES = [
    ((node("a"), DB), "unknown", "--config FILE"),
    ((node_with_agent(0), DB), "inactive", "no period is set"),
    ((node_with_agent(error="secret.conf wins"), DB), "inactive", "--check-config"),
    ((node("a", annotations={names.SHUTDOWN_CONFIG: "secret"}),), "inactive", "is not delayed"),
    (
        (node_with_agent(limit_s=70), DB, csi_plugin_pod()),
        "graceful",
        "2 pods in up to 70s; none is cut off",
    ),
    ((node_with_agent(30, own_pod="shop/db"), DB), "graceful", "or the agent's own"),
    ((node_with_agent(69), DB), "at-risk", "59s of 60s, CUT OFF"),
    ((node_with_agent(limit_s=69), DB), "at-risk", "InhibitDelayMaxSec is 69s"),
    ((node_with_agent(), DB, csi_plugin_pod(0)), "at-risk", f"{DRIVER} stops in phase 1"),
    ((node_with_agent(), DB, csi_plugin_pod(0, "other")), "graceful", "no pods, skipped"),
    ((down_node("False", message=NOT_READY_MESSAGE), DB), "shutting-down", "is shutting down"),
    ((down_node("False", message="secret"), DB), "not-ready", "do not taint a running machine"),
    ((down_node(), TERMINATING), "lost", "force detached 6 minutes after"),  # R26
    (
        (down_node(), DB),
        "lost",
        "on-timeout, detached only by the out-of-service taint (`unmoor rescue",
    ),
    (
        (down_node(effect="NoSchedule"), DB),
        "out-of-service",
        "not deleted by effect NoSchedule",
    ),  # R25
    (
        (down_node(effect="NoExecute", annotations=RECORD), DB),
        "out-of-service",
        "controller removes",
    ),
    ((down_node("True", "NoExecute"),), "ready-but-out-of-service", "--remove-taint"),
]


@pytest.mark.parametrize(("items", "outcome", "expected"), CASES)
def test_outcome_is_unchanged_by_anonymization(items: Any, outcome: str, expected: str) -> None:
    dump = run("dump --anonymise", *items)
    [name] = [
        item["metadata"]["name"] for item in json.loads(dump)["items"] if item["kind"] == "Node"
    ]

    assert "secret" not in dump
    for call, text in ((EXPLAIN, ""), (f"explain shutdown {name}", dump)):
        assert json.loads(run(f"{call} -o json", *items, text=text))["outcome"] == outcome
        assert expected in " ".join(run(call, *items, text=text).split())


def test_timeline_shows_phases_pods_and_limit() -> None:
    assert run(EXPLAIN, node_with_agent(30, limit_s=25), csi_plugin_pod(), DB).split(
        "Worst-case timeline"
    )[1].splitlines()[1:6] == [
        "  0s                           30s",
        "  |--------------------          |  phase 1, lowest priorities: 0s to 20s",
        "  |####################          |    shop/db: 20s of 60s, CUT OFF",
        "  |                    -----xxxxx|  phase 2, priority 2000000000 and up: 20s to 30s",
        "  |                    #####xxx  |    shop/csi: 8s, CUT OFF",
    ]


def test_flags_override_agent_periods_and_limit() -> None:
    items = (node_with_agent(30, limit_s=30), DB)
    report = json.loads(run(f"{EXPLAIN} {PERIODS} -o json", *items))

    assert (report["outcome"], report["schedule"]["limitS"]) == ("graceful", None)
    assert "shutdown-exceeds-limit" in run(f"{CHECK} {PERIODS} --inhibit-delay-max 30s", *items)


@pytest.mark.parametrize("target", ["node/a", "pod/shop/db"])
def test_lost_node_and_its_pod_suggest_rescue(target: str) -> None:
    output = " ".join(run(f"explain {target}", down_node(), TERMINATING).split())

    assert "stuck until the node returns" in output
    assert "unmoor rescue node/a --fencing exec:PROGRAM" in output
    assert "rescue" not in run(f"explain {target}", node("a"), TERMINATING)


def test_lost_node_without_a_provider_id_suggests_redfish() -> None:
    lost = down_node()
    del lost["spec"]["providerID"]

    assert "unmoor rescue node/a --fencing redfish" in " ".join(run(EXPLAIN, lost).split())


def test_anonymized_dump_keeps_pods_left_by_shutdowns() -> None:
    owned = {"ownerReferences": DB["metadata"]["ownerReferences"]}
    leftover_pods = [obj("Pod", f"p{n}", owned, spec=DB["spec"], **REJECTED) for n in range(6)]

    assert "shutdown-pods-left" in run(
        CHECK, text=run("dump --anonymise", node("a"), *leftover_pods)
    )


@pytest.mark.parametrize(
    ("call", "code", "expected"),
    [
        ("explain shutdown", 2, "shutdown node/NAME; `unmoor check` lists"),
        ("explain shutdown pod/shop/db", 2, "shutdown node/NAME"),
        ("explain shutdown node/b", 1, "node/b not found"),
        (f"explain node/a {PERIODS}", 2, "apply only to: unmoor explain shutdown"),
        (f"{EXPLAIN} --config nowhere.yaml", 1, "--config nowhere.yaml"),
        ("check --shutdown-grace-period soon", 1, "shutdownGracePeriod"),
    ],
)
def test_invalid_invocation_is_explained(call: str, code: int, expected: str) -> None:
    assert expected in " ".join(run(call, node("a"), code=code).split())


def test_prices_are_not_mentioned() -> None:
    assert "prices" in run("explain node/a", node_with_agent(), DB)
    assert "price" not in run(EXPLAIN, node_with_agent(), DB)


def test_csi_plugin_in_only_phase_needs_another_phase() -> None:
    output = " ".join(run(f"{EXPLAIN} {ONE_PHASE}", node("a"), DB, csi_plugin_pod()).split())

    assert "none is cut off. A CSI node plugin stops too early." in output
    assert "add a phase" in output


def test_namespace_is_required_only_for_ambiguous_pod_name() -> None:
    other = DB | {"metadata": DB["metadata"] | {"namespace": "test", "uid": "other"}}

    assert "Pod shop/db is stuck" in run("explain pod db", down_node(), DB)
    assert "pod/shop/db, pod/test/db" in run("explain pod/db", down_node(), DB, other, code=1)


def test_taint_is_explained_only_by_matching_record() -> None:
    tainted = down_node(effect="NoExecute", annotations=RECORD)
    assert "set by the controller: secret" in " ".join(run(EXPLAIN, tainted).split())

    del tainted["spec"]["taints"][0]["timeAdded"]
    assert "secret" not in run(EXPLAIN, tainted)
