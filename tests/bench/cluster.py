"""The benchmark cluster: thousands of nodes and their pods, as API server responses.

The output is deterministic for a node and pod count. A fifth of the pods belong to DaemonSets, most
others to ReplicaSets of 1 to 60 replicas, some to StatefulSets, and one in twenty to a Job. Start
times are spread over a month, since equal times would make objects unrealistically alike.
"""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from tests.bench.pods import JsonTemplate, encode_values, pod_template, stable_hash
from tests.support import builders
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import (
    NODES,
    PODS,
    Resource,
)

PAGE_SIZE = 500
FIRST_VERSION = 1_000_000_000
LIST_VERSION = 1_900_000_000
"""Resource versions of objects and lists. All have ten digits."""
NAMESPACES = 97
DAEMON_SETS = 6
ZONE = "z1"
MONTH_S = 30 * 86_400
NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)


class BenchWorkload(NamedTuple):
    """A workload and its pod template."""

    kind: str
    name: str
    namespace: str
    uid: str
    pods: int
    template: JsonTemplate


class BenchPod(NamedTuple):
    """The identity of one pod. Sorts in list order."""

    namespace: str
    name: str
    number: int
    owner: int


class BenchCluster:
    """A generated cluster with the given node and pod counts."""

    def __init__(self, nodes: int, pods: int) -> None:
        """Lay out workloads and pods. JSON is rendered on demand."""
        self.nodes = nodes
        self.owners = list(_generate_workloads(nodes, pods))
        self.pods = sorted(self._generate_pods())

    def node_name(self, number: int) -> str:
        """The name of the node on which pod ``number`` is."""
        number %= self.nodes
        return f"ip-10-{number // 65536}-{number // 256 % 256}-{number % 256}.ec2.internal"

    def _generate_pods(self) -> Iterator[BenchPod]:
        number = 0
        for index, owner in enumerate(self.owners):
            for ordinal in range(owner.pods):
                suffix = (
                    str(ordinal) if owner.kind == "StatefulSet" else stable_hash(f"{number}")[-5:]
                )
                yield BenchPod(owner.namespace, f"{owner.name}-{suffix}", number, index)
                number += 1

    def pod(self, pod: BenchPod) -> bytes:
        """Return one pod's JSON."""
        return self.owners[pod.owner].template.fill(encode_values(self._values(pod)))

    def _values(self, pod: BenchPod) -> dict[str, Any]:
        number = pod.number
        created_at = NEW_YEAR + timedelta(seconds=number * 7919 % MONTH_S)
        return {
            "name": pod.name,
            "uid": f"{number:08x}-7b1e-4c56-9d3a-{number * 2654435761 % 2**48:012x}",
            "version": FIRST_VERSION + number,
            "node": self.node_name(number),
            "ip": f"10.{number // 65536}.{number // 256 % 256}.{number % 256}",
            "token": stable_hash(f"t{number}")[-5:],
            "born": format_time(created_at),
            "up": format_time(created_at + timedelta(seconds=3 + number % 40)),
            "digest": f"{number:064x}",
            "owner": self.owners[pod.owner].uid,
            "ready": "True",
            "phase": "Running",
        }

    # --------------------------------------------------------------------------------------- lists

    def items(self, resource: Resource[Any]) -> Iterator[bytes]:
        """The objects of a kind, in the order of a list."""
        if resource is PODS:
            return (self.pod(pod) for pod in self.pods)
        assert resource is NODES
        return map(msgspec.json.encode, self._nodes())

    def pages(self, resource: Resource[Any]) -> Iterator[list[bytes]]:
        """Yield the pages of a list, each as the chunks that a server writes.

        The continue token is the page number.
        """
        items = self.items(resource)
        page, number = list(islice(items, PAGE_SIZE)), 0
        while True:
            next_page = list(islice(items, PAGE_SIZE))
            number += 1
            token = str(number) if next_page else ""
            meta = f'{{"resourceVersion":"{LIST_VERSION}","continue":"{token}"}}'
            kind, version = resource.kind, resource.api_version
            head = f'{{"kind":"{kind}List","apiVersion":"{version}","metadata":{meta},"items":['
            tail = [b"," + item for item in page[1:]]
            yield [head.encode(), *page[:1], *tail, b"]}\n"]
            if not next_page:
                return
            page = next_page

    def _nodes(self) -> Iterator[Any]:
        for number in range(self.nodes):
            name = self.node_name(number)
            node = builders.node(
                name,
                provider_id=_provider_id(name),
                created_at=NEW_YEAR,
                owners=(builders.owner("Machine", f"m-{name}", f"uid-machine-m-{name}"),),
            )
            yield _add_unused_node_fields(msgspec.to_builtins(node), number)


def _provider_id(node: str) -> str:
    return f"{builders.SCHEME}:///{ZONE}/{node}"


def format_time(moment: datetime) -> str:
    """RFC 3339 in whole seconds."""
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")


def _generate_workloads(nodes: int, pods: int) -> Iterator[BenchWorkload]:
    remaining = pods
    for number in range(DAEMON_SETS):
        size = min(nodes, pods // (5 * DAEMON_SETS))
        yield _build_workload("DaemonSet", f"agent{number}", "kube-system", size)
        remaining -= size
    number = 0
    while remaining > 0:
        kind, size = _kind_and_size(number)
        size = min(size, remaining)
        app = f"service{number // 3:05d}"
        namespace = f"team-{number // 3 % NAMESPACES:02d}"
        name = app if kind == "StatefulSet" else f"{app}-{stable_hash(f'{number}')}"
        yield _build_workload(kind, name, namespace, size)
        remaining -= size
        number += 1


def _kind_and_size(number: int) -> tuple[str, int]:
    match number % 5:
        case 0:
            return "StatefulSet", 1 + number // 5 % 7
        case 1 | 2:
            return "Job", 1
        case _:
            # Most are small, some are large.
            return "ReplicaSet", (1, 2, 2, 3, 3, 5, 8, 12, 20, 30, 60)[number % 11]


def _build_workload(kind: str, name: str, namespace: str, pods: int) -> BenchWorkload:
    uid = f"{stable_hash(kind + name)[:8]}-5f0c-4f5e-8e0b-{stable_hash(namespace + name):0>12}"
    group = "batch/v1" if kind == "Job" else "apps/v1"
    reference = {
        "apiVersion": group,
        "kind": kind,
        "name": name,
        "uid": uid,
        "controller": True,
        "blockOwnerDeletion": True,
    }
    app = name.partition("-")[0]
    template = pod_template(reference, app, namespace, is_daemon=kind == "DaemonSet")
    return BenchWorkload(kind, name, namespace, uid, pods, template)


def _add_unused_node_fields(node: JSON, number: int) -> JSON:
    """Add fields that unmoor ignores, which make a Node ten times larger."""
    images = [
        {
            "names": [
                f"registry.example.com/image{index}@sha256:{number * 31 + index:064x}",
                f"registry.example.com/image{index}:1.{index}.{number % 7}",
            ],
            "sizeBytes": 10_000_000 + index,
        }
        for index in range(30)
    ]
    fields: JSON = {f"f:example.com/label-{index}": {} for index in range(40)}
    entry = {"manager": "kubelet", "operation": "Update", "fieldsV1": {"f:metadata": fields}}
    node["metadata"]["managedFields"] = [entry]
    node["status"] |= {
        "images": images,
        "addresses": [{"type": "InternalIP", "address": f"10.0.{number // 256}.{number % 256}"}],
        "nodeInfo": {"kubeletVersion": "v1.36.3", "osImage": "Linux", "architecture": "amd64"},
    }
    return {**node, "kind": "Node", "apiVersion": "v1"}
