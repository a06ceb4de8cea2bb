"""Checks a pod placement against kube-scheduler's hard constraints."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import product

from tests.support.analysis.plan_validator.cluster import (
    DumpedCluster,
    get_required_terms,
    resolve_term,
)
from tests.support.analysis.plan_validator.objects import JSON, ZONE, Node, Pod, dig

_CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


def fits(pods: list[Pod], node: Node) -> bool:
    """Return whether these pods fit on the node in addition to its current pods."""
    all_pods = [*pods, *node.pods.values()]
    requested = {name for pod in pods for name in pod.requests}
    return all(
        sum(p.requests[name] for p in all_pods) <= node.allocatable[name] for name in requested
    )


class SchedulingRules:
    """Scheduling checks with caches that are valid while the set of nodes is unchanged."""

    def __init__(self, cluster: DumpedCluster) -> None:
        self._cluster = cluster
        self._eligible: dict[str, tuple[set[Node], int]] = {}
        self._anti_affinity_cache: dict[str, list[tuple[JSON, list[Pod]]]] = {}

    def find_violations(self, pod: Pod, node: Node) -> list[str]:
        """Return the names of the rules that the placement violates."""
        is_cordoned = dig(node.raw, "spec.unschedulable")
        checks = {
            "schedulable": node.is_up and (not is_cordoned or pod.tolerates([_CORDON])),
            "resources": fits([pod], node),
            "node-affinity": pod.matches_node(node),
            "taints": pod.tolerates(node.taints),
            "host-ports": _has_free_ports(pod, node),
            "pod-affinity": self._satisfies_affinity(pod, node),
            "pod-anti-affinity": self._satisfies_anti_affinity(pod, node),
            "spread": self._satisfies_spread(pod, node),
            "volume-topology": all(node.matches(selector) for _, _, selector in self._volumes(pod)),
            "volume-limit": self._can_attach(pod, node),
        }
        return [rule for rule, passed in checks.items() if not passed]

    def _satisfies_affinity(self, pod: Pod, node: Node) -> bool:
        """Only a pod that matches all terms counts. The first of a group may go anywhere."""
        if not (terms := get_required_terms(pod, "podAffinity")):
            return True
        matches, keys = self._cluster.term_matches, {term["topologyKey"] for term in terms}
        hosts = [
            host
            for other, host in self._cluster.find_bound_matches(terms[0])
            if keys & host.labels.keys() and all(matches(term, other) for term in terms)
        ]
        if hosts:
            return all(_shares_domain(node, term, hosts) for term in terms)
        return keys <= node.labels.keys() and all(matches(term, pod) for term in terms)

    def _satisfies_anti_affinity(self, pod: Pod, node: Node) -> bool:
        cluster, signature = self._cluster, repr((pod.namespace, pod.labels))
        if signature not in self._anti_affinity_cache:
            entries = cluster.anti_affinity_terms.values()
            self._anti_affinity_cache[signature] = [
                entry for entry in entries if cluster.term_matches(entry[0], pod)
            ]
        own = [
            (t, [p for p, _ in cluster.find_bound_matches(t)])
            for t in get_required_terms(pod, "podAntiAffinity")
        ]
        return not any(
            _shares_domain(node, term, (other.node for other in others if other.node))
            for term, others in (*own, *self._anti_affinity_cache[signature])
        )

    def _satisfies_spread(self, pod: Pod, node: Node) -> bool:
        constraints = dig(pod.spec, "topologySpreadConstraints")
        terms = [
            resolve_term(pod, constraint)
            for constraint in constraints
            if constraint["whenUnsatisfiable"] == "DoNotSchedule"
        ]
        for term in terms:
            if (key := term["topologyKey"]) not in node.labels:
                return False
            nodes, domains = self._domains(
                pod, term, {constraint["topologyKey"] for constraint in terms}
            )
            counts = Counter(
                host.labels[key]
                for other, host in self._cluster.find_bound_matches(term)
                if host in nodes and not other.is_terminating
            )
            levels = [*counts.values()] + [0] * (max(domains, 1) - len(counts))
            min_count = min(levels) if domains >= (term.get("minDomains") or 1) else 0
            if (
                counts[node.labels[key]] + self._cluster.term_matches(term, pod) - min_count
                > term["maxSkew"]
            ):
                return False
        return True

    def _domains(self, pod: Pod, term: JSON, keys: set[str]) -> tuple[set[Node], int]:
        """The nodes that a spread constraint counts on, and how many domains they form."""
        key = term["topologyKey"]
        by_labels = term.get("nodeAffinityPolicy") != "Ignore"
        by_taints = term.get("nodeTaintsPolicy") == "Honor"
        selectors = [
            dig(pod.spec, path) for path in ("nodeSelector", "affinity.nodeAffinity", "tolerations")
        ]
        if (cache_key := repr((key, keys, by_labels, by_taints, selectors))) not in self._eligible:
            nodes = {
                node
                for node in self._cluster.nodes.values()
                if keys <= node.labels.keys()
                and (not by_labels or pod.matches_node(node))
                and (not by_taints or pod.tolerates(node.taints))
            }
            self._eligible[cache_key] = nodes, len({node.labels[key] for node in nodes})
        return self._eligible[cache_key]

    def _volumes(self, pod: Pod) -> Iterator[tuple[str, str, JSON]]:
        """Yield claim, CSI driver and node selector. Ephemeral volumes are recreated on a move."""
        objects = self._cluster.objects
        for pod_volume in dig(pod.spec, "volumes"):
            key, claim = (
                f"{pod.key}-{pod_volume['name']}",
                dig(pod_volume, "ephemeral.volumeClaimTemplate"),
            )
            if name := dig(pod_volume, "persistentVolumeClaim.claimName"):
                key = f"{pod.namespace}/{name}"
                claim = objects["PersistentVolumeClaim"].get(key, {})
            spec = dig(claim, "spec")
            if volume := objects["PersistentVolume"].get(spec.get("volumeName")):
                driver = dig(volume, "spec.csi.driver") or ""
                yield key, driver, dig(volume, "spec.nodeAffinity.required")
                if zones := dig(volume, "metadata.labels").get(ZONE):
                    yield key, driver, _any_of([[{"key": ZONE, "values": zones.split("__")}]])
            elif storage_class := objects["StorageClass"].get(spec.get("storageClassName")):
                allowed = [
                    term["matchLabelExpressions"]
                    for term in dig(storage_class, "allowedTopologies")
                ]
                yield key, storage_class["provisioner"], _any_of(allowed)

    def _can_attach(self, pod: Pod, node: Node) -> bool:
        needed = {driver for _, driver, _ in self._volumes(pod)}
        for csi_driver in dig(self._cluster.objects["CSINode"].get(node.name, {}), "spec.drivers"):
            if (
                csi_driver["name"] in needed
                and (limit := dig(csi_driver, "allocatable").get("count")) is not None
            ):
                volumes = (v for other in (pod, *node.pods.values()) for v in self._volumes(other))
                if (
                    len({claim for claim, driver, _ in volumes if driver == csi_driver["name"]})
                    > limit
                ):
                    return False
        return True


def _any_of(terms: list[list[JSON]]) -> JSON:
    selector_terms = [
        {"matchExpressions": [expression | {"operator": "In"} for expression in term]}
        for term in terms
    ]
    return {"nodeSelectorTerms": selector_terms} if terms else {}


def _shares_domain(node: Node, term: JSON, hosts: Iterable[Node]) -> bool:
    key = term["topologyKey"]
    return key in node.labels and any(host.labels.get(key) == node.labels[key] for host in hosts)


def _has_free_ports(pod: Pod, node: Node) -> bool:
    taken = (port for other in node.pods.values() for port in other.ports)
    pairs = product(pod.ports, taken)
    return not any(a[:2] == b[:2] and (not a[2] or b[2] in {"", a[2]}) for a, b in pairs)
