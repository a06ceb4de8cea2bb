"""``explain shutdown`` and the shutdown rules of ``check``, from a dump to what is printed."""

from __future__ import annotations

import json
from typing import Any

import pytest
from click.testing import CliRunner

from tests.app.survey.dumps import BORN, listed, node, obj, pod
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Config
from unmoor.policy.shutdown.published import Published, encode
from unmoor.policy.shutdown.status import NOT_READY_MESSAGE, REJECTED_STATUS_MESSAGE

EXPLAIN = "explain shutdown node/a"
CHECK = "check --fail-on never -o json"
PERIODS = "--shutdown-grace-period 70s --shutdown-grace-period-critical-pods 10s"
ONE_PHASE = "--shutdown-grace-period-by-pod-priority 0=60"
DRIVER = "disk.example.com"
CLAIMED = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
DB = pod("db", "a", terminationGracePeriodSeconds=60, volumes=CLAIMED)
TERMINATING = DB | {"metadata": DB["metadata"] | {"deletionTimestamp": "2020-01-01T00:00:00Z"}}
STORAGE = (
    obj("PersistentVolume", "pv", spec={"csi": {"driver": DRIVER, "volumeHandle": "secret-1"}}),
    obj(
        "PersistentVolumeClaim",
        "data",
        {"annotations": {names.BIND_COMPLETED: "yes"}},
        spec={"volumeName": "pv"},
    ),
    obj("VolumeAttachment", "va", spec={"nodeName": "a", "source": {"persistentVolumeName": "pv"}}),
)


def run(call: str, *items: JSON, code: int = 0, text: str = "") -> str:
    given = text or listed(*items, *STORAGE)
    result = CliRunner().invoke(main, [*call.split(), "--from", "-"], given, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.stderr if code else result.stdout


def with_agent(period_s: int = 70, **more: Any) -> JSON:
    said = Published(Config(period_s=period_s, critical_period_s=min(period_s, 10)), **more)
    return node("a", annotations={names.SHUTDOWN_CONFIG: encode(said)})


def down(ready: str = "Unknown", effect: str = "", message: str = "", **more: Any) -> JSON:
    taint = {"key": names.OUT_OF_SERVICE, "value": "nodeshutdown", "timeAdded": BORN}
    body = node("a", taints=[taint | {"effect": effect}] if effect else [], **more)
    body["status"]["conditions"][0] |= {"status": ready, "message": message}
    body["status"]["volumesInUse"] = [f"kubernetes.io/csi/{DRIVER}^secret-1"]
    return body


def plugin(priority: int = CRITICAL_PRIORITY, driver: str = DRIVER) -> JSON:
    volumes = [{"name": "socket", "hostPath": {"path": f"/secret/kubelet/plugins/{driver}/"}}]
    return pod("csi", "a", priority=priority, terminationGracePeriodSeconds=8, volumes=volumes)


RECORD = {
    names.OUT_OF_SERVICE_RECORD: json.dumps(
        {"by": "controller", "at": BORN, "proof": "secret", "cluster": "secret"}
    )
}
REJECTED = {"status": {"phase": "Failed", "message": REJECTED_STATUS_MESSAGE}}
CASES = [
    ((node("a"), DB), "unknown", "--config FILE"),
    ((with_agent(0), DB), "inactive", "no period is set"),
    ((with_agent(error="secret.conf wins"), DB), "inactive", "--check-config"),
    ((node("a", annotations={names.SHUTDOWN_CONFIG: "secret"}),), "inactive", "is not delayed"),
    ((with_agent(limit_s=70), DB, plugin()), "graceful", "2 pods in up to 70s; none is cut off"),
    ((with_agent(30, own_pod="shop/db"), DB), "graceful", "or the agent's own"),
    ((with_agent(69), DB), "at-risk", "59s of 60s, CUT OFF"),
    ((with_agent(limit_s=69), DB), "at-risk", "InhibitDelayMaxSec is 69s"),
    ((with_agent(), DB, plugin(0)), "at-risk", f"{DRIVER} stops in phase 1"),
    ((with_agent(), DB, plugin(0, "other")), "graceful", "no pods, skipped"),
    ((down("False", message=NOT_READY_MESSAGE), DB), "shutting-down", "is shutting down"),
    ((down("False", message="secret"), DB), "not-ready", "do not taint a running machine"),
    ((down(), TERMINATING), "lost", "by force 6 minutes after"),  # R26
    ((down(), DB), "lost", "on-timeout, only by the out-of-service taint (`unmoor rescue"),
    ((down(effect="NoSchedule"), DB), "out-of-service", "not deleted by effect NoSchedule"),  # R25
    ((down(effect="NoExecute", annotations=RECORD), DB), "out-of-service", "controller removes"),
    ((down("True", "NoExecute"),), "ready-but-out-of-service", "--remove-taint"),
]


@pytest.mark.parametrize(("items", "outcome", "said"), CASES)
def test_the_outcome_is_the_same_in_an_anonymised_dump(items: Any, outcome: str, said: str) -> None:
    dump = run("dump --anonymise", *items)
    [name] = [one["metadata"]["name"] for one in json.loads(dump)["items"] if one["kind"] == "Node"]

    assert "secret" not in dump
    for call, text in ((EXPLAIN, ""), (f"explain shutdown {name}", dump)):
        assert json.loads(run(f"{call} -o json", *items, text=text))["outcome"] == outcome
        assert said in " ".join(run(call, *items, text=text).split())


def test_the_timeline_shows_phases_pods_and_the_limit() -> None:
    assert run(EXPLAIN, with_agent(30, limit_s=25), plugin(), DB).split("Timeline")[1].splitlines()[
        1:6
    ] == [
        "  0s                           30s",
        "  |--------------------          |  phase 1, lowest priorities: 0s to 20s",
        "  |####################          |    shop/db: 20s of 60s, CUT OFF",
        "  |                    -----xxxxx|  phase 2, priority 2000000000 and up: 20s to 30s",
        "  |                    #####xxx  |    shop/csi: 8s, CUT OFF",
    ]


def test_flags_replace_the_periods_and_the_limit_of_the_agent() -> None:
    items = (with_agent(30, limit_s=30), DB)
    found = json.loads(run(f"{EXPLAIN} {PERIODS} -o json", *items))

    assert (found["outcome"], found["schedule"]["limitS"]) == ("graceful", None)
    assert "shutdown-exceeds-limit" in run(f"{CHECK} {PERIODS} --inhibit-delay-max 30s", *items)


@pytest.mark.parametrize("target", ["node/a", "pod/shop/db"])
def test_a_lost_node_and_its_pod_point_to_the_rescue(target: str) -> None:
    said = " ".join(run(f"explain {target}", down(), TERMINATING).split())

    assert "stuck until the node returns" in said
    assert "unmoor rescue node/a --fencing exec:PROGRAM" in said
    assert "rescue" not in run(f"explain {target}", node("a"), TERMINATING)


def test_an_anonymised_dump_keeps_the_pods_that_shutdowns_left() -> None:
    owned = {"ownerReferences": DB["metadata"]["ownerReferences"]}
    left = [obj("Pod", f"p{n}", owned, spec=DB["spec"], **REJECTED) for n in range(6)]

    assert "shutdown-pods-left" in run(CHECK, text=run("dump --anonymise", node("a"), *left))


@pytest.mark.parametrize(
    ("call", "code", "said"),
    [
        ("explain shutdown", 2, "shutdown node/NAME; `unmoor check` finds"),
        ("explain shutdown pod/shop/db", 2, "shutdown node/NAME"),
        ("explain shutdown node/b", 1, "there is no node/b"),
        (f"explain node/a {PERIODS}", 2, "are for: unmoor explain shutdown"),
        (f"{EXPLAIN} --config nowhere.yaml", 1, "--config nowhere.yaml"),
        ("check --shutdown-grace-period soon", 1, "shutdownGracePeriod"),
    ],
)
def test_a_wrong_call_is_explained(call: str, code: int, said: str) -> None:
    assert said in " ".join(run(call, node("a"), code=code).split())


def test_prices_are_not_mentioned() -> None:
    assert "prices" in run("explain node/a", with_agent(), DB)
    assert "price" not in run(EXPLAIN, with_agent(), DB)


def test_a_critical_plugin_in_the_only_phase_needs_another_phase() -> None:
    said = " ".join(run(f"{EXPLAIN} {ONE_PHASE}", node("a"), DB, plugin()).split())

    assert "none is cut off. A CSI node plugin stops too early." in said
    assert "add a phase" in said


def test_a_pod_needs_its_namespace_only_when_the_name_is_ambiguous() -> None:
    other = DB | {"metadata": DB["metadata"] | {"namespace": "test", "uid": "other"}}

    assert "Pod shop/db is held" in run("explain pod db", down(), DB)
    assert "pod/shop/db, pod/test/db" in run("explain pod/db", down(), DB, other, code=1)


def test_a_taint_is_explained_by_its_own_record_only() -> None:
    tainted = down(effect="NoExecute", annotations=RECORD)
    assert "set by the controller: secret" in " ".join(run(EXPLAIN, tainted).split())

    del tainted["spec"]["taints"][0]["timeAdded"]
    assert "secret" not in run(EXPLAIN, tainted)
