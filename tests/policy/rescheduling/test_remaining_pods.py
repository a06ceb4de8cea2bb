"""Tests that the drains of a command share one index of its pods, and that it stays current."""

import sys
from itertools import product
from random import Random

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import at, moment
from tests.support.policy.priced_cluster import LARGE, node, pod
from unmoor.analysis.plan.projection import Projection
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.lifecycle import conditions
from unmoor.model import kinds
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.disruption import DisruptionPhase, EvictionPriority, MovedOwner
from unmoor.model.state.snapshot import View
from unmoor.policy.rescheduling.eviction_order import apply_eviction_order

SIZES = ("4", "2", "1", "100m")


def draining_cluster(count: int, *, has_batches: bool, stateful_size: str = "") -> Projection:
    """Return a command whose nodes run one pod of each size. Two nodes share each owner."""
    node_names, pods, owners = [f"n{i}" for i in range(count)], [], {}
    for (i, name), cpu in product(enumerate(node_names), SIZES):
        kind = StatefulSet if cpu == stateful_size else ReplicaSet
        ref = builders.owner(kind.__name__, f"w{cpu}x{i // 2}")
        owners[ref.uid] = kind(metadata=ObjectMeta(name=ref.name, namespace="shop", uid=ref.uid))
        pods.append(pod(f"{ref.name}-{i}", name, cpu=cpu, owners=[msgspec.to_builtins(ref)]))
    fields = [
        {"kind": type(o).__name__, "namespace": "shop", "name": o.name, "uid": o.uid}
        for o in owners.values()
    ]
    first = tuple(EvictionPriority(**f, batch=i % 4) for i, f in enumerate(fields) if has_batches)
    command = builders.disruption(
        name="one",
        nodes=tuple(node_names),
        method="consolidation",
        phase=DisruptionPhase.DELETING,
        phase_since=at(0),
        evict_first=first,
    )
    moved = tuple(MovedOwner(**f, ready=2) for f in fields)
    view = Projection(View(), moment(1))  # A copy of a view would finish its running commands.
    for obj in (
        *(o for n in node_names for o in node(n, LARGE, disruption="one", deleted_at=at(0))),
        *(map(ready, pods) if stateful_size else pods),
        *(builders.replace_fields(r, spec__replicas=2) for r in owners.values()),
        builders.replace_fields(command, spec__moved=moved),
    ):
        view.put(obj)
    return view


def ready(base):
    return builders.replace_fields(base, status__conditions=(conditions.true("Ready"),))


def order(view: View, name: str) -> DrainPlan:
    pods = tuple(p for p in view.pods_on(name) if not p.is_deleting)
    return apply_eviction_order(
        view, view.node(name), DrainPlan(waiting=pods, to_evict=pods), moment(1), None
    )


def evict(view: Projection, evicted, to: str) -> None:
    view.put(builders.replace_fields(evicted, metadata__deletion_timestamp=at(30)))
    name = f"{evicted.name}r"
    view.put(
        builders.replace_fields(
            evicted,
            metadata__name=name,
            metadata__uid=name,
            metadata__creation_timestamp=at(1),
            spec__node_name=to,
        )
    )


def count_reads(count: int, *, has_batches: bool) -> int:
    """Drain all nodes, changing the view after each step, and count the reads of pods and nodes."""
    view, reads, evictions = draining_cluster(count, has_batches=has_batches), 0, 0

    def on_call(frame, event, _):
        nonlocal reads
        reads += event == "call" and "/model/core/" in frame.f_code.co_filename

    for name in [f"n{i}" for i in range(count)] * len(SIZES):
        sys.setprofile(on_call)
        try:
            plan = order(view, name)
        finally:
            sys.setprofile(None)
        assert len(plan.to_evict) <= 1
        for evicted in plan.to_evict:
            evict(view, evicted, "elsewhere")
            evictions += 1
    assert evictions == count * len(SIZES)
    return reads


@pytest.mark.parametrize("has_batches", [False, True])
def test_work_is_linear_in_the_number_of_nodes(*, has_batches: bool) -> None:
    small, large = (count_reads(count, has_batches=has_batches) for count in (12, 48))

    assert 0 < large < 4.4 * small


@pytest.mark.parametrize("seed", range(6))
def test_updated_index_gives_the_same_order_as_a_new_one(seed: int) -> None:
    view, random = draining_cluster(4, has_batches=bool(seed % 2), stateful_size="2"), Random(seed)
    for _ in range(60):
        member = random.choice(view.sorted(kinds.NODES))
        chosen = random.choice(view.sorted(kinds.PODS))
        match random.randrange(8):
            case 0:
                view.drop(chosen)
            case 1:
                deleted_at = None if member.is_deleting else at(0)
                view.put(builders.replace_fields(member, metadata__deletion_timestamp=deleted_at))
            case 2:
                owner = random.choice(
                    view.sorted(kinds.REPLICA_SETS) + view.sorted(kinds.STATEFUL_SETS)
                )
                view.put(builders.replace_fields(owner, spec__replicas=random.randrange(3)))
            case 3:
                view.put(builders.replace_fields(chosen, metadata__deletion_timestamp=at(30)))
            case 4:
                for unbound in view.pods_without_node():
                    view.put(ready(builders.replace_fields(unbound, spec__node_name="elsewhere")))
            case _:
                for evicted in order(view, member.name).to_evict:
                    evict(view, evicted, random.choice(["", "elsewhere"]))
        for member in view.sorted(kinds.NODES):
            assert order(view, member.name) == order(view.freeze(), member.name)
