"""Measures building the scheduler's cluster state. Runs as its own process.

python -m tests.bench.cluster_state --nodes 5000 --pods 100000
"""

from __future__ import annotations

from collections.abc import Iterator
from statistics import median
from typing import Any

import msgspec

from tests.bench.cluster import BenchCluster
from tests.bench.instruments import Stopwatch, print_measured
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.model.core.meta import Object, ObjectMeta
from unmoor.model.core.pod import PodSpec
from unmoor.model.core.pod_spec import Container, ResourceRequirements
from unmoor.model.core.workload import DaemonSet, DaemonSetSpec, PodTemplate
from unmoor.model.kinds import DAEMON_SETS, MACHINES, NODES, PODS, PROVISIONERS, Resource
from unmoor.runtime.cache.store import Store

ROUNDS = 5
CHANGE_ONE_IN = 100
"""One pod in this many changes between two passes."""


def build_store(cluster: BenchCluster) -> Store:
    """Return a store with everything that the cluster state is built from."""
    store = Store()
    kinds: tuple[Resource[Any], ...] = (NODES, MACHINES, PODS, PROVISIONERS)
    for kind in kinds:
        for body in cluster.items(kind):
            store.put(kind, msgspec.json.decode(body, type=kind.type, strict=False))
    for daemon_set in daemon_sets(cluster):
        store.put(DAEMON_SETS, daemon_set)
    return store


def daemon_sets(cluster: BenchCluster) -> Iterator[DaemonSet]:
    """The owners of a fifth of the pods."""
    requests = ResourceRequirements(requests={"cpu": "100m", "memory": "128Mi"})
    template = PodTemplate(spec=PodSpec(containers=(Container(resources=requests),)))
    for owner in cluster.owners:
        if owner.kind == DAEMON_SETS.kind:
            meta = ObjectMeta(
                name=owner.name, namespace=owner.namespace, uid=owner.uid, resource_version="1"
            )
            yield DaemonSet(metadata=meta, spec=DaemonSetSpec(template=template))


def annotate_pods(store: Store, round_: int) -> None:
    """Annotate one pod in ``CHANGE_ONE_IN``."""
    for pod in store.sorted(PODS)[round_::CHANGE_ONE_IN]:
        annotations = {**pod.metadata.annotations, "round": str(round_)}
        version = str(int(pod.metadata.resource_version) + 1)
        meta: dict[str, Any] = {"annotations": annotations, "resource_version": version}
        store.put(PODS, with_metadata(pod, meta))


def with_metadata(obj: Object, meta: dict[str, Any]) -> Object:
    """The same object with some of its metadata changed."""
    return msgspec.structs.replace(obj, metadata=msgspec.structs.replace(obj.metadata, **meta))


def measure(nodes: int, pods: int) -> dict[str, float]:
    """Return median CPU times for a full build, an unchanged one and an incremental one."""
    store, types = build_store(BenchCluster(nodes, pods)), ec2_types()
    reused = ClusterStateBuilder()
    reused.build(store.freeze(), types)
    durations: dict[str, list[float]] = {"fresh_s": [], "same_s": [], "changed_s": []}

    def time_build(key: str, builder: ClusterStateBuilder) -> None:
        watch = Stopwatch()
        builder.build(store.freeze(), types)
        durations[key].append(watch.cpu_s)

    for round_ in range(ROUNDS):
        time_build("fresh_s", ClusterStateBuilder())
        time_build("same_s", reused)
        annotate_pods(store, round_)
        time_build("changed_s", reused)
    return {key: median(times) for key, times in durations.items()} | {
        "changed_pods": pods // CHANGE_ONE_IN
    }


def main() -> None:
    """Print the figures as JSON."""
    print_measured(measure)


if __name__ == "__main__":
    main()
