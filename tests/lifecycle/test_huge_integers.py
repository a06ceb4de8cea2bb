"""Out-of-range integers crash no reconciler and do not affect other pods.

Each integer field of every kind is made too large and too small, in an otherwise valid cluster.
"""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
import pytest
from msgspec import inspect

from tests.support import builders
from tests.support.engine.simulator import move_all
from tests.support.engine.states import preferred, required, spread, term
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    UNSCHEDULABLE,
    node_pool,
    pending_env,
    pending_pod,
    unschedulable_pods,
)
from tests.support.lifecycle.reconcilers import ALL, PROVISIONER, PROVISIONING
from unmoor.engine import solver
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.scheduling import reference
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names
from unmoor.model.core.meta import Object
from unmoor.model.disruption import (
    ActualCosts,
    DisruptionSpec,
    DisruptionStatus,
    EvictionPriority,
    MovedOwner,
    PricedNode,
)
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, PODS

HUGE = (2**31, 2**63, 10**400, -(2**63) - 1)
Path = tuple[str | int, ...]
QUANTITY = "any resource"
FIRST = EvictionPriority(kind="ReplicaSet", namespace="shop", name="web", uid="u-web")
MOVED = MovedOwner(kind="ReplicaSet", namespace="shop", name="web", uid="u-web")
ACTUAL = ActualCosts(nodes=(PricedNode(name="a"),), replacements=(PricedNode(name="b"),))
REQUIRED_FIELDS = {
    "owners": msgspec.to_builtins(MOVED),
    "conditions": {"type": "Ready", "status": "True"},
    "requirements": {"key": names.INSTANCE_TYPE, "operator": "Exists"},
    "stalled": {"reason": "Pod"},
}
"""What a struct that ``with_value`` creates needs besides the integer, by its parent's field."""


def integer_paths(kind: inspect.Type, at: Path = (), seen: tuple[type, ...] = ()) -> Iterator[Path]:
    """Yield the paths of a type's integer fields; 0 stands for a list's first item."""
    match kind:
        case inspect.IntType():
            yield at
        case inspect.StructType(cls=cls) if cls not in seen:
            for field in kind.fields:
                yield from integer_paths(field.type, (*at, field.encode_name), (*seen, cls))
        case inspect.UnionType():
            for member in kind.types:
                yield from integer_paths(member, at, seen)
        case inspect.VarTupleType() | inspect.ListType():
            yield from integer_paths(kind.item_type, (*at, 0), seen)
        case inspect.DictType():
            yield from integer_paths(kind.value_type, (*at, QUANTITY), seen)
        case _:
            pass


INTEGER_PATHS = {
    kind: [at for at in integer_paths(inspect.type_info(resource.type)) if at[-1] != QUANTITY]
    for kind, resource in sorted(KINDS.items())
}
"""Resource quantities are covered by the scheduling tests."""


def pod_with_all_integers(name: str, on: str = "") -> Object:
    container = {
        "name": "main",
        "ports": [{"hostPort": 80, "containerPort": 80}],
        "resources": {"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}},
    }
    preference = {
        "weight": 1,
        "preference": {"matchExpressions": [{"key": "a", "operator": "Exists"}]},
    }
    anti_affinity = {"podAntiAffinity": {**required(term(labels={"a": "b"})), **preferred(term())}}
    affinity = {"podAffinity": preferred(term(names.ZONE))}
    node_affinity = {
        "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [preference]}
    }
    spec = {
        "containers": [container],
        "affinity": {**anti_affinity, **affinity, **node_affinity},
        "topologySpreadConstraints": [{**spread(), "minDomains": 1}],
        "tolerations": [{"key": "x", "operator": "Exists", "tolerationSeconds": 5}],
        "terminationGracePeriodSeconds": 5,
    }
    status = {"conditions": [] if on else [UNSCHEDULABLE]}
    return pending_pod(name, on=on, spec=spec, status=status)


def objects() -> list[Object]:
    """A node with pods, a deleting node, a PDB and a pending pod."""
    objs: list[Object] = [
        builders.node("a"),
        builders.node_claim("m-a", node_name="a"),
        builders.node("b", deleted_at=builders.NOW),
        builders.node_claim("m-b", node_name="b", provider_id="sim:///b"),
        builders.node_claim("m-c", is_new=True),
        builders.pdb(allowed=1),
        msgspec.structs.replace(
            builders.disruption(nodes=("a",)),
            spec=DisruptionSpec(method="emptiness", moved=(MOVED,)),
            status=DisruptionStatus(moved=(MOVED,), actual=ACTUAL, evict_first=(FIRST,)),
        ),
        builders.daemon_pod(on="a"),
        node_pool(limits={"resources": {"cpu": "100"}}, ttlSecondsAfterEmpty=30),
        pod_with_all_integers("odd-waits"),
        pod_with_all_integers("odd-runs", on="a"),
        pod_with_all_integers("odd-leaves", on="b"),
    ]
    covered = {KIND_BY_TYPE[type(obj)] for obj in objs}
    body = {"metadata": {"name": "a", "uid": "u-odd", "resourceVersion": "1"}}
    others = (resource.type for kind, resource in sorted(KINDS.items()) if kind not in covered)
    return objs + [msgspec.convert(body, struct_type, strict=False) for struct_type in others]


def with_value(obj: Object, path: Path, value: int) -> Object:
    """Copy the object with ``value`` at ``path``."""
    body: Any = msgspec.to_builtins(obj)
    parent = body
    field = ""
    for part, following in zip(path, (*path[1:], None), strict=True):
        field = part if isinstance(part, str) else field
        empty = [] if following == 0 else dict(REQUIRED_FIELDS.get(field, {}))
        child: Any = value if following is None else empty
        if isinstance(part, int):
            if not parent:
                parent.append(child)
        elif following is None or not parent.get(part):
            parent[part] = child
        if following is None:
            parent[part] = value
        parent = parent[part]
    return msgspec.convert(body, type(obj), strict=False)


def objects_with_value(kind: str, paths: Iterable[Path], value: int) -> list[Object]:
    changed_objects = []
    for obj in objects():
        for path in paths if KIND_BY_TYPE[type(obj)] == kind else ():
            obj = with_value(obj, path, value)  # noqa: PLW2901 - field by field
        changed_objects.append(obj)
    return changed_objects


def assert_unaffected(kind: str, paths: Iterable[Path], value: int) -> FakeEnvironment:
    """Run the solvers and all reconcilers, and assert that an ordinary pod is scheduled."""
    ordinary = pending_pod("usual", labels={"app": "other"})
    env = pending_env(*objects_with_value(kind, paths, value), ordinary)
    cluster = build_cluster_state(env.view, env.types)
    pods = [pod for pod in env.view.sorted(PODS) if not pod.node_name]
    plan, fast, what_if = (
        reference.solve(cluster, pods),
        solver.solve(cluster, pods),
        RemovalSimulator(cluster, move_all),
    )
    what_if.find_unremovable(["a"])
    what_if.simulate_removal({"a"})
    for reconciler in (*ALL, PROVISIONER):
        for key in sorted(reconciler.keys(env.view)):
            env.step(reconciler, key)
    env.run(PROVISIONING, for_s=3)

    assert ordinary.key in plan.placements
    assert fast.placements == plan.placements
    assert dict(fast.unschedulable) == dict(plan.unschedulable)
    assert "usual" not in unschedulable_pods(env)
    return env


@pytest.mark.parametrize("power", range(len(HUGE)))
@pytest.mark.parametrize("kind", sorted(INTEGER_PATHS.keys() - {"Pod"}))
def test_no_integer_crashes_a_reconciler(kind: str, power: int) -> None:
    assert_unaffected(kind, INTEGER_PATHS[kind], HUGE[power])


PORTS = ["spec.containers[0].ports[0]", "spec.initContainers[0].ports[0]"]
AFFINITIES = ("nodeAffinity", "podAffinity", "podAntiAffinity")
WEIGHT = "preferredDuringSchedulingIgnoredDuringExecution[0].weight"
VALIDATED_FIELDS = {
    "spec.topologySpreadConstraints[0].maxSkew",
    "spec.topologySpreadConstraints[0].minDomains",
    *(f"{port}.{field}" for port in PORTS for field in ("hostPort", "containerPort")),
    *(
        f"spec.affinity.{affinity}.{WEIGHT}"
        for affinity in ("nodeAffinity", "podAffinity", "podAntiAffinity")
    ),
}
"""The fields that the scheduler validates."""


@pytest.mark.parametrize("path", INTEGER_PATHS["Pod"], ids=str)
def test_out_of_range_pod_field_is_reported_and_affects_no_other_pod(path: Path) -> None:
    field = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path)[1:]
    for value in HUGE:
        env = assert_unaffected("Pod", [path], value)
        messages = [event.message for event in env.events("FailedScheduling")]

        assert any(f": invalid {field} (must be " in message for message in messages) == (
            field in VALIDATED_FIELDS
        )


@pytest.mark.parametrize(
    ("value", "expected_text"),
    [
        (2**31, "2147483648"),
        (-(2**31) - 1, "-2147483649"),
        (10**30, "2^99 or more"),
        (-(10**30), "-2^99 or more"),
    ],
)
def test_error_includes_the_value(value: int, expected_text: str) -> None:
    path = ("spec", "topologySpreadConstraints", 0, "maxSkew")
    [event] = assert_unaffected("Pod", [path], value).events("FailedScheduling")

    assert event.regarding.name == "odd-waits"
    assert (
        f"invalid spec.topologySpreadConstraints[0].maxSkew ("
        f"must be between -2147483648 and 2147483647, got {expected_text}" in event.message
    )
