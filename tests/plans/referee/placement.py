"""May this pod run on that node now? The hard constraints of kube-scheduler."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import product

from tests.plans.referee.cluster import Cluster, resolved, terms_of
from tests.plans.referee.objects import JSON, ZONE, Node, Pod, dig

_CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


def fits(pods: list[Pod], node: Node) -> bool:
    """There is enough of each resource that these ask for, beside those on the node."""
    everybody = [*pods, *node.pods.values()]
    asked = {name for pod in pods for name in pod.requests}
    return all(sum(p.requests[name] for p in everybody) <= node.allocatable[name] for name in asked)


class Placement:
    """Valid while no node comes or goes."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._eligible: dict[str, tuple[set[Node], int]] = {}
        self._repelling: dict[str, list[tuple[JSON, list[Pod]]]] = {}

    def broken(self, pod: Pod, node: Node) -> list[str]:
        """The names of the rules that forbid it."""
        is_cordoned = dig(node.raw, "spec.unschedulable")
        held = {
            "schedulable": node.is_up and (not is_cordoned or pod.tolerates([_CORDON])),
            "resources": fits([pod], node),
            "node-affinity": pod.wants(node),
            "taints": pod.tolerates(node.taints),
            "host-ports": _has_ports(pod, node),
            "pod-affinity": self._has_company(pod, node),
            "pod-anti-affinity": self._is_apart(pod, node),
            "spread": self._is_spread(pod, node),
            "volume-topology": all(node.matches(where) for _, _, where in self._volumes(pod)),
            "volume-limit": self._can_attach(pod, node),
        }
        return [rule for rule, holds in held.items() if not holds]

    def _has_company(self, pod: Pod, node: Node) -> bool:
        """Only a pod that matches all terms counts. The first of a group may go anywhere."""
        if not (terms := terms_of(pod, "podAffinity")):
            return True
        means, keys = self._cluster.means, {term["topologyKey"] for term in terms}
        hosts = [
            host
            for other, host in self._cluster.meant(terms[0])
            if keys & host.labels.keys() and all(means(term, other) for term in terms)
        ]
        if hosts:
            return all(_is_beside(node, term, hosts) for term in terms)
        return keys <= node.labels.keys() and all(means(term, pod) for term in terms)

    def _is_apart(self, pod: Pod, node: Node) -> bool:
        cluster, alike = self._cluster, repr((pod.namespace, pod.labels))
        if alike not in self._repelling:
            known = cluster.repelling.values()
            self._repelling[alike] = [one for one in known if cluster.means(one[0], pod)]
        own = [(t, [p for p, _ in cluster.meant(t)]) for t in terms_of(pod, "podAntiAffinity")]
        return not any(
            _is_beside(node, term, (one.node for one in others if one.node))
            for term, others in (*own, *self._repelling[alike])
        )

    def _is_spread(self, pod: Pod, node: Node) -> bool:
        given = dig(pod.spec, "topologySpreadConstraints")
        terms = [resolved(pod, one) for one in given if one["whenUnsatisfiable"] == "DoNotSchedule"]
        for term in terms:
            if (key := term["topologyKey"]) not in node.labels:
                return False
            nodes, domains = self._domains(pod, term, {one["topologyKey"] for one in terms})
            counts = Counter(
                host.labels[key]
                for other, host in self._cluster.meant(term)
                if host in nodes and not other.is_terminating
            )
            levels = [*counts.values()] + [0] * (max(domains, 1) - len(counts))
            least = min(levels) if domains >= (term.get("minDomains") or 1) else 0
            if counts[node.labels[key]] + self._cluster.means(term, pod) - least > term["maxSkew"]:
                return False
        return True

    def _domains(self, pod: Pod, term: JSON, keys: set[str]) -> tuple[set[Node], int]:
        """The nodes that a spread constraint counts on, and how many domains they form."""
        key = term["topologyKey"]
        by_labels = term.get("nodeAffinityPolicy") != "Ignore"
        by_taints = term.get("nodeTaintsPolicy") == "Honor"
        asked = [
            dig(pod.spec, at) for at in ("nodeSelector", "affinity.nodeAffinity", "tolerations")
        ]
        if (alike := repr((key, keys, by_labels, by_taints, asked))) not in self._eligible:
            nodes = {
                node
                for node in self._cluster.nodes.values()
                if keys <= node.labels.keys()
                and (not by_labels or pod.wants(node))
                and (not by_taints or pod.tolerates(node.taints))
            }
            self._eligible[alike] = nodes, len({node.labels[key] for node in nodes})
        return self._eligible[alike]

    def _volumes(self, pod: Pod) -> Iterator[tuple[str, str, JSON]]:
        """Claim, CSI driver and node selector. An ephemeral volume is made anew for a successor."""
        objects = self._cluster.objects
        for one in dig(pod.spec, "volumes"):
            key, claim = f"{pod.key}-{one['name']}", dig(one, "ephemeral.volumeClaimTemplate")
            if name := dig(one, "persistentVolumeClaim.claimName"):
                key = f"{pod.namespace}/{name}"
                claim = objects["PersistentVolumeClaim"].get(key, {})
            spec = dig(claim, "spec")
            if volume := objects["PersistentVolume"].get(spec.get("volumeName")):
                driver = dig(volume, "spec.csi.driver") or ""
                yield key, driver, dig(volume, "spec.nodeAffinity.required")
                if zones := dig(volume, "metadata.labels").get(ZONE):
                    yield key, driver, _any_of([[{"key": ZONE, "values": zones.split("__")}]])
            elif kind := objects["StorageClass"].get(spec.get("storageClassName")):
                allowed = [term["matchLabelExpressions"] for term in dig(kind, "allowedTopologies")]
                yield key, kind["provisioner"], _any_of(allowed)

    def _can_attach(self, pod: Pod, node: Node) -> bool:
        needed = {driver for _, driver, _ in self._volumes(pod)}
        for one in dig(self._cluster.objects["CSINode"].get(node.name, {}), "spec.drivers"):
            if one["name"] in needed and (most := dig(one, "allocatable").get("count")) is not None:
                volumes = (v for other in (pod, *node.pods.values()) for v in self._volumes(other))
                if len({claim for claim, driver, _ in volumes if driver == one["name"]}) > most:
                    return False
        return True


def _any_of(terms: list[list[JSON]]) -> JSON:
    written = [{"matchExpressions": [one | {"operator": "In"} for one in term]} for term in terms]
    return {"nodeSelectorTerms": written} if terms else {}


def _is_beside(node: Node, term: JSON, hosts: Iterable[Node]) -> bool:
    key = term["topologyKey"]
    return key in node.labels and any(host.labels.get(key) == node.labels[key] for host in hosts)


def _has_ports(pod: Pod, node: Node) -> bool:
    taken = (port for other in node.pods.values() for port in other.ports)
    pairs = product(pod.ports, taken)
    return not any(a[:2] == b[:2] and (not a[2] or b[2] in {"", a[2]}) for a, b in pairs)
