"""The judge's copy of the cluster. It also keeps the versions that a stale cache may still show."""

from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from math import inf

from tests.invariants.ground_truth import (
    InvariantTolerances,
    get_status,
    has_condition,
    has_taint,
    is_deleting,
    is_serving,
    kind_of,
    name_of,
    owner_uid,
    uid_of,
)
from unmoor.model import names
from unmoor.model.config import settings
from unmoor.model.core.meta import JSON

KINDS = (
    *("Pod", "ReplicaSet", "Deployment", "StatefulSet", "Rollout", "PodDisruptionBudget"),
    *("Node", "NodeClaim", "NodePool", "Disruption", "Namespace", "ConfigMap"),
    *("Service", "PersistentVolumeClaim", "PersistentVolume"),
)
"""The kinds that the judge reads, by their names in v1."""


class ObjectHistory:
    """All times are seconds of true wall time."""

    def __init__(self, tolerances: InvariantTolerances) -> None:
        self.tolerances = tolerances
        self.now_s = 0.0
        self._by_kind: defaultdict[str, dict[tuple[str, str], JSON]] = defaultdict(dict)
        self._by_uid: dict[str, JSON] = {}
        self._by_owner: defaultdict[str, dict[str, JSON]] = defaultdict(dict)
        self._replaced: defaultdict[str, list[tuple[float, JSON]]] = defaultdict(list)
        """By kind: the earlier versions of its objects, and when each one ended."""
        self._settings = [(inf, settings.DEFAULTS)]

    @property
    def known_until_s(self) -> float:
        """Later changes may be unknown to unmoor. One stale decision can rely on another."""
        return self.now_s - 2 * self.tolerances.staleness_s

    def put(self, obj: JSON, *, is_removal: bool) -> None:
        kind, uid = kind_of(obj), uid_of(obj)
        key = get_namespace(obj), name_of(obj)
        if old := self._by_uid.pop(uid, None):
            self._by_kind[kind].pop(key, None)
            for owner in _list_owner_uids(old):
                self._by_owner[owner].pop(uid, None)
            if kind != "Pod" and (is_removal or _get_intent(old) != _get_intent(obj)):
                self._replaced[kind].append((self.now_s, old))
        if not is_removal:
            self._by_uid[uid] = self._by_kind[kind][key] = obj
            for owner in _list_owner_uids(obj):
                self._by_owner[owner][uid] = obj
        if kind == "ConfigMap" and name_of(obj) == settings.CONFIG_MAP_NAME:
            _, last = self._settings.pop()
            current, _ = settings.read({} if is_removal else obj.get("data") or {}, last)
            self._settings += [(self.now_s, last), (inf, current)]

    def all(self, kind: str) -> Iterator[JSON]:
        return iter(self._by_kind[kind].values())

    def get(self, kind: str, name: str, namespace: str = "") -> JSON | None:
        return self._by_kind[kind].get((namespace, name))

    def get_by_uid(self, uid: str) -> JSON | None:
        return self._by_uid.get(uid)

    def get_controller(self, obj: JSON) -> JSON | None:
        return self._by_uid.get(owner_uid(obj))

    def list_owned(self, uid: str, kind: str) -> list[JSON]:
        return [obj for obj in self._by_owner[uid].values() if obj["kind"] == kind]

    def list_recent(self, kind: str) -> Iterator[JSON]:
        """Yield the objects of a kind, and each earlier version that unmoor may still see."""
        yield from self.all(kind)
        for ended_s, obj in reversed(self._replaced[kind]):
            if ended_s <= self.known_until_s:
                return
            yield obj

    def list_versions(self, obj: JSON | None) -> list[JSON]:
        """Return the versions of an object that unmoor may see, starting with the current one."""
        recent = self.list_recent(kind_of(obj)) if obj else ()
        return [version for version in recent if obj and uid_of(version) == uid_of(obj)]

    def list_settings(self) -> list[settings.Settings]:
        return [values for ended_s, values in self._settings if ended_s > self.known_until_s]

    def get_node(self, pod: JSON) -> JSON | None:
        return self.get("Node", get_node_name(pod))

    def list_claims(self, node: JSON) -> list[JSON]:
        provider_id = node["spec"].get("providerID", "-")
        return [c for c in self.all("NodeClaim") if get_status(c).get("providerID") == provider_id]

    def serves(self, pod: JSON, node: JSON | None) -> bool:
        """Return whether the pod is ready, and clients can reach it on this version of its node."""
        if node is None or not is_serving(pod):
            return False
        return is_in_load_balancers(node) or not any(
            service["spec"].get("externalTrafficPolicy") == "Local"
            and _selects(service, service["spec"].get("selector") or {}, pod)
            for service in self.all("Service")
        )


def _get_intent(obj: JSON) -> tuple[object, ...]:
    """Return the parts of an object whose earlier values may explain a decision."""
    meta = obj["metadata"]
    state = has_condition(obj, "Ready"), get_status(obj).get("phase")
    return obj.get("spec"), meta.get("annotations"), meta.get("labels"), state


def _list_owner_uids(obj: JSON) -> Iterator[str]:
    return (owner["uid"] for owner in obj["metadata"].get("ownerReferences") or ())


def get_namespace(obj: JSON) -> str:
    return str(obj["metadata"].get("namespace", ""))


def get_labels(obj: JSON) -> dict[str, str]:
    return obj["metadata"].get("labels") or {}


def get_node_name(pod: JSON) -> str:
    return str(pod["spec"].get("nodeName", ""))


def get_condition(obj: JSON, condition: str) -> JSON:
    """Return the condition whatever its status, or {}. A Machine's types have a prefix."""
    types = {condition, f"Machine{condition}"}
    return next((c for c in get_status(obj).get("conditions") or () if c["type"] in types), {})


def parse_time(text: str | None) -> float:
    """Return a timestamp in seconds. One that is missing or malformed lies in the far future."""
    try:
        return datetime.fromisoformat(text or "").timestamp()
    except ValueError:
        return inf


def _selects(obj: JSON, match_labels: JSON, pod: JSON) -> bool:
    is_same_namespace = get_namespace(obj) == get_namespace(pod)
    return (
        is_same_namespace and bool(match_labels) and match_labels.items() <= get_labels(pod).items()
    )


def is_in_load_balancers(node: JSON) -> bool:
    """Kubernetes' service controller leaves a node out for any of these three reasons."""
    is_excluded = names.EXCLUDE_FROM_LOAD_BALANCERS in get_labels(node)
    return not (is_excluded or has_taint(node, names.TO_BE_DELETED) or is_deleting(node))


def is_released(pod: JSON) -> bool:
    """Return whether a surge has taken the pod from its ReplicaSet, and not given it back."""
    return names.SURGING in get_labels(pod) and names.POD_TEMPLATE_HASH not in get_labels(pod)
