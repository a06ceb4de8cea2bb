"""Simulates engine bugs by altering the cluster that the engine sees.

An engine that ignores a constraint behaves as if no object had it. The off-by-one limit here is the
volume limit, since kube-scheduler does not know Provisioner limits.
"""

from collections.abc import Callable
from typing import Any

from tests.support.e2e.existing_node_trials import Objects
from unmoor.model.core.meta import JSON


def max_skew_off_by_one(objects: Objects) -> Objects:
    """One pod more in a domain than maxSkew allows."""

    def raise_skew(spec: JSON) -> JSON:
        constraints = spec.get("topologySpreadConstraints", ())
        raised = [
            {**constraint, "maxSkew": constraint["maxSkew"] + 1} for constraint in constraints
        ]
        return {**spec, "topologySpreadConstraints": raised}

    return _map_pod_specs(objects, raise_skew, _is_pending)


def ignores_existing_anti_affinity(objects: Objects) -> Objects:
    """Bound pods lose their anti-affinity."""

    def strip(spec: JSON) -> JSON:
        affinity = spec.get("affinity", {})
        kept = {field: affinity[field] for field in affinity if field != "podAntiAffinity"}
        return {**spec, "affinity": kept}

    return _map_pod_specs(objects, strip, lambda spec: not _is_pending(spec))


def ignores_daemon_sets(objects: Objects) -> Objects:
    """No DaemonSet overhead is reserved."""
    return [body for body in objects if body["kind"] != "DaemonSet"]


def ignores_host_ports(objects: Objects) -> Objects:
    """Pending pods lose their host ports."""

    def without_ports(spec: JSON) -> JSON:
        containers = spec["containers"]
        return {**spec, "containers": [{**container, "ports": []} for container in containers]}

    return _map_pod_specs(objects, without_ports, _is_pending)


def volume_limit_off_by_one(objects: Objects) -> Objects:
    """Each CSINode limit is one higher."""
    return [_raise_volume_limits(body) if body["kind"] == "CSINode" else body for body in objects]


def ignores_node_taints(objects: Objects) -> Objects:
    """Nodes lose their taints."""
    return [_untainted(body) if body["kind"] == "Node" else body for body in objects]


def _untainted(node: JSON) -> JSON:
    return {
        **node,
        "spec": {field: node["spec"][field] for field in node["spec"] if field != "taints"},
    }


def _raise_volume_limits(node: JSON) -> JSON:
    drivers = [
        {**driver, "allocatable": {"count": driver["allocatable"]["count"] + 1}}
        if "count" in driver.get("allocatable", {})
        else driver
        for driver in node["spec"]["drivers"]
    ]
    return {**node, "spec": {"drivers": drivers}}


def _is_pending(spec: JSON) -> bool:
    return not spec.get("nodeName")


def _map_pod_specs(
    objects: Objects, change: Callable[[JSON], JSON], predicate: Callable[[Any], bool]
) -> Objects:
    return [
        {**body, "spec": change(body["spec"])}
        if body["kind"] == "Pod" and predicate(body["spec"])
        else body
        for body in objects
    ]
