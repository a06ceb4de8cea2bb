"""Counts the features of a cluster from its objects, independently of the generator.

A workload has a feature if its pods do, so one generated feature can count as several: a spread
with ``minDomains`` is also a zone spread.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

import msgspec

from unmoor.model import names
from unmoor.model.core import label_selector as selectors
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters.constraints import PREFERRED, REQUIRED
from unmoor.sim.clusters.nodes import DEVICE, LOW_VOLUME_LIMITS, STARTUP_TAINT, TAINTS
from unmoor.sim.clusters.profile import ClusterFeature
from unmoor.sim.fixtures import Manifest

type Detector = Callable[[JSON, "ObjectIndex"], bool]


class ObjectIndex(msgspec.Struct, frozen=True):
    """The related objects that detectors look up."""

    claims: dict[tuple[str, str], JSON]
    binding_modes: dict[str, str]
    """By StorageClass name."""
    pdbs: frozenset[tuple[str, str]]
    """(namespace, app) of each PDB."""
    node_claims: dict[str, JSON]
    """By node name."""


def count_features(manifests: Iterable[Manifest]) -> Counter[ClusterFeature]:
    """Count the workloads (excluding DaemonSets) and nodes that have each feature."""
    by_kind: dict[str, list[JSON]] = {}
    for ref, body in manifests:
        by_kind.setdefault(ref.kind, []).append(body)
    index = _build_index(by_kind)
    counts: Counter[ClusterFeature] = Counter()
    for pod in representative_pods(by_kind.get("Pod", ())):
        counts.update(feature for feature, detect in _POD_DETECTORS.items() if detect(pod, index))
    for node in by_kind.get("Node", ()):
        counts.update(feature for feature, detect in _NODE_DETECTORS.items() if detect(node, index))
    node_claims = by_kind.get("Machine", ())
    counts[ClusterFeature.CSI_LIMIT] = sum(map(_has_low_volume_limit, by_kind.get("CSINode", ())))
    counts[ClusterFeature.IN_FLIGHT] = sum("nodeName" not in m["status"] for m in node_claims)
    return +counts


def representative_pods(pods: Iterable[JSON]) -> list[JSON]:
    """Return one pod per workload, a pending one if possible. Bare pods group by app."""
    by_workload: dict[tuple[str, ...], JSON] = {}
    for pod in sorted(pods, key=lambda pod: "nodeName" in pod["spec"]):
        meta = pod["metadata"]
        owner = next(iter(meta.get("ownerReferences", ())), {"kind": ""})
        if owner["kind"] != "DaemonSet":
            name = owner.get("uid") or meta["labels"]["app"]
            by_workload.setdefault((meta["namespace"], name), pod)
    return list(by_workload.values())


def _build_index(by_kind: dict[str, list[JSON]]) -> ObjectIndex:
    def keyed(kind: str) -> Iterator[tuple[tuple[str, str], JSON]]:
        for body in by_kind.get(kind, ()):
            yield (body["metadata"].get("namespace", ""), body["metadata"]["name"]), body

    return ObjectIndex(
        claims=dict(keyed("PersistentVolumeClaim")),
        binding_modes={
            name: body["volumeBindingMode"] for (_, name), body in keyed("StorageClass")
        },
        pdbs=frozenset(
            (namespace, body["spec"]["selector"]["matchLabels"]["app"])
            for (namespace, _), body in keyed("PodDisruptionBudget")
        ),
        node_claims={
            node: body for _, body in keyed("Machine") if (node := body["status"].get("nodeName"))
        },
    )


# Pods.


def _affinity(pod: JSON, affinity_type: str, when: str) -> Any:
    return pod["spec"].get("affinity", {}).get(affinity_type, {}).get(when) or ()


def _required_pod_terms(pod: JSON, *affinity_types: str) -> list[JSON]:
    selected_types = affinity_types or ("podAffinity", "podAntiAffinity")
    return [term for kind in selected_types for term in _affinity(pod, kind, REQUIRED)]


def _selects_self(pod: JSON, term: JSON) -> bool:
    label_selector = msgspec.convert(term["labelSelector"], LabelSelector)
    return selectors.matches(label_selector, pod["metadata"]["labels"])


def _has_pod_term(
    pod: JSON, index: ObjectIndex, *, affinity_type: str, selects_self: bool, key: str = ""
) -> bool:
    del index
    return any(
        _selects_self(pod, term) == selects_self and key in {"", term["topologyKey"]}
        for term in _required_pod_terms(pod, affinity_type)
    )


def _has_preference(pod: JSON, index: ObjectIndex, *, affinity_type: str) -> bool:
    del index
    return bool(_affinity(pod, affinity_type, PREFERRED))


def _term_has(pod: JSON, index: ObjectIndex, *, field: str) -> bool:
    del index
    return any(field in term for term in _required_pod_terms(pod))


def _has_spread(
    pod: JSON, index: ObjectIndex, *, key: str = "", when: str = "DoNotSchedule", field: str = ""
) -> bool:
    del index
    return any(
        constraint["whenUnsatisfiable"] == when
        and key in {"", constraint["topologyKey"]}
        and (not field or field in constraint)
        for constraint in pod["spec"].get("topologySpreadConstraints", ())
    )


def _claims(pod: JSON, index: ObjectIndex) -> Iterator[JSON]:
    for volume in pod["spec"].get("volumes", ()):
        if "persistentVolumeClaim" in volume:
            name = volume["persistentVolumeClaim"]["claimName"]
            yield index.claims[pod["metadata"]["namespace"], name]


def _has_claim(pod: JSON, index: ObjectIndex, *, mode: str, is_bound: bool) -> bool:
    return any(
        index.binding_modes[claim["spec"]["storageClassName"]] == mode
        and ("volumeName" in claim["spec"]) == is_bound
        for claim in _claims(pod, index)
    )


def _node_terms(pod: JSON) -> list[JSON]:
    required = pod["spec"].get("affinity", {}).get("nodeAffinity", {}).get(REQUIRED, {})
    terms: list[JSON] = required.get("nodeSelectorTerms", [])
    return terms


def _is_pinned(pod: JSON, index: ObjectIndex) -> bool:
    del index
    is_named = names.HOSTNAME in pod["spec"].get("nodeSelector", {})
    return is_named or any("matchFields" in term for term in _node_terms(pod))


def _containers(pod: JSON) -> list[JSON]:
    return [*pod["spec"]["containers"], *pod["spec"].get("initContainers", ())]


def _has_only_limits(pod: JSON, index: ObjectIndex) -> bool:
    del index
    return any(
        set(container.get("resources", {}).get("limits", ()))
        - set(container["resources"].get("requests", ()))
        for container in _containers(pod)
    )


def _has_spec_field(pod: JSON, index: ObjectIndex, *, field: str) -> bool:
    del index
    return bool(pod["spec"].get(field))


def _has_init(pod: JSON, index: ObjectIndex, *, is_sidecar: bool) -> bool:
    del index
    inits = pod["spec"].get("initContainers", ())
    return any((init.get("restartPolicy") == "Always") == is_sidecar for init in inits)


_POD_DETECTORS: dict[ClusterFeature, Detector] = {
    ClusterFeature.NODE_SELECTOR: lambda pod, _: bool(
        set(pod["spec"].get("nodeSelector", ())) - {names.HOSTNAME}
    ),
    ClusterFeature.NODE_AFFINITY: lambda pod, _: any(
        "matchExpressions" in term for term in _node_terms(pod)
    ),
    ClusterFeature.NODE_PREFERENCE: partial(_has_preference, affinity_type="nodeAffinity"),
    ClusterFeature.PINNED: _is_pinned,
    ClusterFeature.TOLERATION: lambda pod, _: any(
        not toleration.get("key", "").startswith("node.kubernetes.io/")
        for toleration in pod["spec"]["tolerations"]
    ),
    ClusterFeature.HOST_PORT: lambda pod, _: any(
        "hostPort" in port for container in _containers(pod) for port in container.get("ports", ())
    ),
    ClusterFeature.ZONE_SPREAD: partial(_has_spread, key=names.ZONE),
    ClusterFeature.ZONE_SPREAD_PREFERENCE: partial(_has_spread, when="ScheduleAnyway"),
    ClusterFeature.HOST_SPREAD: partial(_has_spread, key=names.HOSTNAME),
    ClusterFeature.SPREAD_MIN_DOMAINS: partial(_has_spread, field="minDomains"),
    ClusterFeature.SPREAD_LABEL_KEYS: partial(_has_spread, field="matchLabelKeys"),
    ClusterFeature.SPREAD_POLICIES: partial(_has_spread, field="nodeTaintsPolicy"),
    ClusterFeature.AFFINITY: partial(_has_pod_term, affinity_type="podAffinity", selects_self=True),
    ClusterFeature.AFFINITY_OTHER: partial(
        _has_pod_term, affinity_type="podAffinity", selects_self=False
    ),
    ClusterFeature.AFFINITY_PREFERENCE: partial(_has_preference, affinity_type="podAffinity"),
    ClusterFeature.ANTI_AFFINITY: partial(
        _has_pod_term, affinity_type="podAntiAffinity", selects_self=True, key=names.HOSTNAME
    ),
    ClusterFeature.ANTI_AFFINITY_ZONE: partial(
        _has_pod_term, affinity_type="podAntiAffinity", selects_self=True, key=names.ZONE
    ),
    ClusterFeature.ANTI_AFFINITY_OTHER: partial(
        _has_pod_term, affinity_type="podAntiAffinity", selects_self=False
    ),
    ClusterFeature.ANTI_AFFINITY_PREFERENCE: partial(
        _has_preference, affinity_type="podAntiAffinity"
    ),
    ClusterFeature.TERM_NAMESPACES: partial(_term_has, field="namespaces"),
    ClusterFeature.TERM_NAMESPACE_SELECTOR: partial(_term_has, field="namespaceSelector"),
    ClusterFeature.TERM_LABEL_KEYS: partial(_term_has, field="matchLabelKeys"),
    ClusterFeature.TERM_MISMATCH_KEYS: partial(_term_has, field="mismatchLabelKeys"),
    ClusterFeature.VOLUME_BOUND: partial(_has_claim, mode="WaitForFirstConsumer", is_bound=True),
    ClusterFeature.VOLUME_IMMEDIATE: partial(_has_claim, mode="Immediate", is_bound=False),
    ClusterFeature.VOLUME_WAITING: partial(_has_claim, mode="WaitForFirstConsumer", is_bound=False),
    ClusterFeature.VOLUME_EPHEMERAL: lambda pod, _: any(
        "ephemeral" in volume for volume in pod["spec"].get("volumes", ())
    ),
    ClusterFeature.INIT_CONTAINER: partial(_has_init, is_sidecar=False),
    ClusterFeature.SIDECAR: partial(_has_init, is_sidecar=True),
    ClusterFeature.OVERHEAD: partial(_has_spec_field, field="overhead"),
    ClusterFeature.LIMITS_ONLY: _has_only_limits,
    ClusterFeature.EXTENDED_RESOURCE: lambda pod, _: any(
        DEVICE in container.get("resources", {}).get("requests", ())
        for container in _containers(pod)
    ),
    ClusterFeature.POD_RESOURCES: partial(_has_spec_field, field="resources"),
    ClusterFeature.PRIORITY: partial(_has_spec_field, field="priority"),
    ClusterFeature.PDB: lambda pod, index: (
        (pod["metadata"]["namespace"], pod["metadata"]["labels"]["app"]) in index.pdbs
    ),
    ClusterFeature.DO_NOT_EVICT: lambda pod, _: (
        names.DO_NOT_EVICT in pod["metadata"].get("annotations", ())
    ),
    ClusterFeature.BARE_POD: lambda pod, _: "ownerReferences" not in pod["metadata"],
    ClusterFeature.SCHEDULING_GATE: partial(_has_spec_field, field="schedulingGates"),
}


# Nodes.


def _is_tainted(node: JSON, index: ObjectIndex, *, keys: Iterable[str]) -> bool:
    del index
    return any(taint["key"] in keys for taint in node["spec"].get("taints", ()))


def _is_unmanaged(node: JSON, index: ObjectIndex) -> bool:
    node_claim = index.node_claims.get(node["metadata"]["name"])
    return node_claim is not None and names.MANAGED_BY not in node_claim["metadata"].get(
        "annotations", ()
    )


def _has_low_volume_limit(csi_node: JSON) -> bool:
    return any(d["allocatable"]["count"] in LOW_VOLUME_LIMITS for d in csi_node["spec"]["drivers"])


_NODE_DETECTORS: dict[ClusterFeature, Detector] = {
    ClusterFeature.TAINT: partial(_is_tainted, keys={taint["key"] for taint in TAINTS}),
    ClusterFeature.STARTUP_TAINT: partial(_is_tainted, keys={STARTUP_TAINT["key"]}),
    ClusterFeature.EPHEMERAL_TAINT: partial(
        _is_tainted, keys={key for key, _ in names.EPHEMERAL_TAINTS}
    ),
    ClusterFeature.CORDON: lambda node, _: bool(node["spec"].get("unschedulable")),
    ClusterFeature.UNMANAGED: _is_unmanaged,
    ClusterFeature.NO_NODE_CLAIM: lambda node, index: (
        node["metadata"]["name"] not in index.node_claims
    ),
}
