"""Tracks the pods that each NodeClaim was created for, to find NodeClaims that go unused.

Deleted objects are dropped, except for the names of NodeClaims that never ran a pod.
"""

from collections.abc import Iterable, Mapping, Sized

from unmoor.model.core.meta import Key

MAX_DELETED_UNUSED = 1_000


class UnusedNodeClaimTracker:
    """Follows each NodeClaim that unmoor creates until it runs its first pod."""

    def __init__(self) -> None:
        self._expected: dict[str, set[Key]] = {}
        """The pods still expected on each NodeClaim that has not run a pod yet."""
        self._node_by_node_claim: dict[str, str] = {}
        self._deleted_unused: dict[str, None] = {}
        """The most recently deleted NodeClaims that never ran a pod."""
        self._used_nodes: set[str] = set()
        self._nominated: set[Key] = set()
        self._bound: set[Key] = set()

    def node_claim_created(self, node_claim: str) -> None:
        self._expected.setdefault(node_claim, set())

    def is_awaiting_pods(self, node_claim: str) -> bool:
        """Return True if the NodeClaim is tracked and has not run a pod yet."""
        return node_claim in self._expected

    def set_nominations(self, nominations: Mapping[str, Iterable[Key]]) -> None:
        """Replace the record of which pods are expected on which node or NodeClaim.

        The keys of ``nominations`` have the form ``machine/general-a``.
        """
        self._nominated = {pod for pods in nominations.values() for pod in pods}
        for target, pods in nominations.items():
            kind, _, name = target.partition("/")
            if kind in {"machine", "nodeclaim"} and name in self._expected:
                # A bound pod will not move itself; its replacement pod will come instead.
                self._expected[name].update(set(pods) - self._bound)

    def is_nominated(self, pod: Key) -> bool:
        """Return True if the pending pod is nominated to a node or NodeClaim."""
        return pod in self._nominated

    def clear_nomination(self, pod: Key) -> None:
        self._nominated.discard(pod)

    def node_claim_registered(self, node_claim: str, node: str) -> None:
        self._node_by_node_claim[node_claim] = node
        if node in self._used_nodes:
            self._expected.pop(node_claim, None)

    def pod_bound(self, pod: Key, node: str) -> list[str]:
        """Record a binding; return the NodeClaims that no longer expect any pod."""
        self._bound.add(pod)
        if node not in self._used_nodes:
            self._used_nodes.add(node)
            for node_claim in [
                name for name, host in self._node_by_node_claim.items() if host == node
            ]:
                self._expected.pop(node_claim, None)
        return self._stop_expecting(pod)

    def pod_deleted(self, pod: Key) -> list[str]:
        """Record a pod deletion; return the NodeClaims that no longer expect any pod."""
        self._bound.discard(pod)
        self._nominated.discard(pod)
        return self._stop_expecting(pod)

    def node_claim_deleted(self, node_claim: str) -> None:
        is_expected = self._expected.pop(node_claim, None) is not None
        if self._node_by_node_claim.pop(node_claim, None) is not None and is_expected:
            self._deleted_unused[node_claim] = None
            if len(self._deleted_unused) > MAX_DELETED_UNUSED:
                del self._deleted_unused[next(iter(self._deleted_unused))]

    def node_deleted(self, node: str) -> None:
        self._used_nodes.discard(node)

    @property
    def size(self) -> int:
        """The total number of tracked entries."""
        tables: list[Sized] = [self._expected, self._node_by_node_claim, self._deleted_unused]
        tables += [self._used_nodes, self._nominated, self._bound]
        return sum(len(table) for table in tables)

    def is_used(self, node: str) -> bool:
        """Return True if the node still exists and has ever run a pod."""
        return node in self._used_nodes

    def _stop_expecting(self, pod: Key) -> list[str]:
        unneeded = []
        for node_claim, pods in self._expected.items():
            if pod in pods:
                pods.discard(pod)
                if not pods:
                    unneeded.append(node_claim)
        return unneeded

    def list_unused(self) -> list[str]:
        """Return the NodeClaims that registered as nodes but never ran a pod."""
        registered = (
            node_claim for node_claim in self._expected if node_claim in self._node_by_node_claim
        )
        return sorted({*registered, *self._deleted_unused})
