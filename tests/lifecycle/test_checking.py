"""Each rule of check: a cluster that has the problem, and a similar one that has not."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.app import test_explain_shutdown as shutdowns
from tests.builders import at, budget, changed, condition
from tests.lifecycle.test_explaining import DONE, ONLY_THERE, TIMED, WEB, A, annotated, limited
from tests.policy.underused import SMALL, consolidated, look, node, pod
from unmoor.lifecycle.checking import rules
from unmoor.lifecycle.checking.finding import RULES, Finding
from unmoor.lifecycle.shutdown import marks
from unmoor.model import kinds, names
from unmoor.model.base import Condition, without_nulls
from unmoor.model.disruption import Replacement
from unmoor.model.taint import Taint
from unmoor.model.workload import DaemonSet
from unmoor.policy.shutdown.status import TERMINATED_MESSAGE
from unmoor.policy.shutdown.taint_record import TAINT


def found(*objects: Any) -> tuple[Finding, ...]:
    seen = look(*objects)
    return rules.findings(seen.view, seen.moment)


def two(**given: Any) -> tuple[Any, ...]:
    return (*A, *node("b"), pod("web-1", "a", **given), pod("web-2", "b", **given))


def apart(key: str, app: str = "web") -> dict[str, Any]:
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return {"affinity": {"podAntiAffinity": required}}


def agent(cpu: str) -> DaemonSet:
    spec = {"containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}
    meta = {"name": "agent", "namespace": "system", "uid": "uid-agent"}
    return msgspec.convert({"metadata": meta, "spec": {"template": {"spec": spec}}}, DaemonSet)


def zone(name: str, value: str) -> Any:
    wanted = {"key": names.ZONE, "operator": "In", "values": [value]}
    return consolidated(name, requirements=[wanted])


def most(value: int | str) -> Any:
    return budget(min_available=None, max_unavailable=value)


def grace(seconds: int) -> Any:
    return pod("web-1", "a", spec={"terminationGracePeriodSeconds": seconds})


def closed(duration: str, ttl_s: int | None = None) -> Any:
    owner = limited({"nodes": "0", "schedule": "@daily", "duration": duration})
    return changed(owner, spec__ttl_seconds_until_expired=ttl_s)


def cpus(limit: str, **more: Any) -> Any:
    return consolidated(limits={"resources": {"cpu": limit}}, **more)


def ttl(seconds: int) -> Any:
    return consolidated(ttlSecondsUntilExpired=seconds)


def with_agent(period_s: int = 70, **more: Any) -> Any:
    return node("a", annotations=shutdowns.with_agent(period_s, **more)["metadata"]["annotations"])


def unmanaged(ready: str, *taints: Taint) -> Any:
    bare = msgspec.convert({"metadata": {"name": "a"}}, kinds.NODES.type)
    return changed(bare, status__conditions=(condition("Ready", ready),), spec__taints=taints)


def marked(ago_s: int, ready: str = "True") -> Any:
    said = Condition(type=marks.CONDITION, status="True", last_transition_time=at(-ago_s))
    tainted = unmanaged(ready, marks.TAINT)
    return changed(tainted, status__conditions=(*tainted.status.conditions, said))


def failed(count: int, message: str = TERMINATED_MESSAGE) -> Any:
    pods = (pod(f"web-{n}", "a") for n in range(count))
    return tuple(changed(one, status__phase="Failed", status__message=message) for one in pods)


def database(plugin_priority: int) -> Any:
    bodies = (shutdowns.DB, shutdowns.plugin(plugin_priority), *shutdowns.STORAGE)
    return tuple(
        msgspec.convert(without_nulls(one), kinds.KINDS[one["kind"]].type) for one in bodies
    )


OVERDUE = changed(WEB, metadata__deletion_timestamp=at(-10))
SLOW = changed(DONE, spec__replacements=(Replacement("new"),), status__started_at=at(-3000))
DEADLINE = node("a", annotations={names.DRAIN_DEADLINE: "5m"})
ZONAL: tuple[Any, ...] = (*node("a"), *node("b", labels={names.ZONE: "test-zone-2"}))
ZONAL += tuple(pod(f"web-{on}", on, spec=apart(names.ZONE)) for on in "ab")
CASES: list[tuple[str, Any, Any, Any]] = [
    ("pdb-never-allows", two(), most(0), most(1)),
    ("pdb-never-allows", two(), most("0%"), most("1%")),
    ("pdb-never-allows", two(), budget(min_available=2), budget(min_available=1)),
    ("pdb-never-allows", two(), budget(min_available="51%"), budget(min_available="50%")),
    ("pdb-single-replica", (*A, WEB), budget(), most(1)),
    ("pdb-overlap", (*two(), budget()), budget("other"), ()),
    ("pdb-invalid", two(), most("some"), most(1)),
    ("pdb-selects-nothing", two(), budget(selector={"app": "wbe"}), budget()),
    ("pod-without-owner", A, pod("web-1", "a", owners=[]), WEB),
    ("pod-tolerates-cordon", (), two(spec={"tolerations": [{"operator": "Exists"}]}), two()),
    ("grace-exceeds-deadline", DEADLINE, grace(301), grace(300)),
    ("grace-exceeds-deadline", grace(121), node("a", kind=names.SPOT), A),
    ("do-not-evict-everywhere", (), two(annotations={names.DO_NOT_EVICT: "true"}), two(**TIMED)),
    ("pod-immovable", (), two(spec=ONLY_THERE), two()),
    ("pod-immovable", ZONAL, zone("default", "test-zone-1"), consolidated()),
    ("one-pod-per-node", (), two(spec=apart(names.HOSTNAME)), two(spec=apart(names.HOSTNAME, "x"))),
    ("daemonset-does-not-fit", (*node("a", SMALL), WEB), agent("1500m"), agent("500m")),
    ("daemonset-does-not-fit", (), agent("40"), agent("20")),
    ("provisioner-unusable", (), consolidated(weight=500), consolidated(weight=50)),
    ("provisioner-unusable", (), zone("x", "mars"), zone("x", "test-zone-1")),
    ("provisioner-annotation", (), annotated("unmoor.dev/pausd", "true"), ()),
    ("provisioner-overlap", zone("x", "test-zone-1"), consolidated(), zone("y", "test-zone-2")),
    ("provisioner-shadowed", consolidated("x"), consolidated(weight=9), cpus("99", weight=9)),
    ("limit-reached", A, cpus("33"), cpus("34")),
    ("node-budget-never-allows", A, closed("24h"), closed("23h")),
    ("expiry-too-short", two(), ttl(400), ttl(440)),
    ("expiry-too-short", (*two(), ttl(3600)), SLOW, ()),
    ("expiry-too-short", two(), closed("23h", 3600), closed("1h", 3600)),
    ("shutdown-exceeds-limit", (), with_agent(limit_s=69), with_agent(limit_s=70)),
    ("shutdown-agent-failed", (), with_agent(error="no bus"), with_agent()),
    ("shutdown-cuts-off", with_agent(), grace(61), grace(60)),
    ("shutdown-cuts-off", grace(30), with_agent(10), with_agent(30)),
    ("shutdown-csi-order", with_agent(), database(1000), database(2_000_000_000)),
    ("shutdown-pods-left", A, failed(6), failed(5)),
    ("shutdown-pods-left", A, failed(6), failed(6, "out of memory")),
    ("shutdown-marks-left", (), marked(1000), marked(800)),
    ("shutdown-marks-left", (), marked(1000), marked(1000, "False")),
    ("ready-but-out-of-service", (), unmanaged("True", TAINT), unmanaged("True")),
    ("pods-stuck-on-lost-node", OVERDUE, unmanaged("Unknown"), unmanaged("False")),
    ("node-out-of-service", OVERDUE, unmanaged("Unknown", TAINT), unmanaged("False")),
    ("node-lost", WEB, unmanaged("Unknown"), unmanaged("False")),
]


@pytest.mark.parametrize(("rule", "common", "bad", "good"), CASES)
def test_a_rule_finds_its_problem_only(rule: str, common: Any, bad: Any, good: Any) -> None:
    assert [one.rule for one in found(common, bad)] == [rule]
    assert found(common, good) == ()


def test_every_rule_is_tested_and_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/check.md").read_text()

    assert {rule for rule, *_ in CASES} == set(RULES)
    assert [rule for rule, (level, _) in RULES.items() if f"`{rule}` | {level}" not in page] == []


def test_a_finding_names_object_cause_cost_and_fix() -> None:
    [one] = found(two(), budget(min_available="100%"))

    assert (one.object, one.nodes, one.nodes_cost_per_hour) == ("pdb/shop/web", ("a", "b"), 3.2)
    assert one.why == "minAvailable is 100%: it needs 2 of 2 pods"
    assert "2,336 USD a month" in one.cost
    assert "lower minAvailable" in one.fix
