"""Per-node data that all disruption methods share within one pass over the cluster.

A node's entry is reused in the next pass if it has the same pod objects, none of them is
terminating or has a do-not-disrupt annotation with a duration, no PDB or input of a surge changed
in their namespaces, and neither a pod template nor the accepted schedulers changed.
"""

from collections.abc import Callable, Container
from functools import cached_property
from operator import is_

import msgspec

from unmoor.drain import pods
from unmoor.drain.facts import pod_protection
from unmoor.drain.facts.successor import Successors
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge_default, surge_eligibility
from unmoor.engine.pods.replacement import are_templates_unchanged
from unmoor.model import names
from unmoor.model.checkpoints import checkpoint
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import DAEMON_SETS, NAMESPACES, NODES, PDBS, REPLICA_SETS, SURGE_RESOURCES
from unmoor.model.moment import Moment
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.model.validation import FieldError
from unmoor.policy.expiration.conditions import with_derived_conditions
from unmoor.policy.jobs import running_work
from unmoor.policy.modes import observe_mode
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Hold, Method

type _Key = tuple[Method, str, str, str]
"""The method, node UID, NodeClaim UID and NodeClaim name."""


class _Entry(msgspec.Struct, frozen=True, gc=False):
    pods: tuple[Pod, ...]
    counted: tuple[Pod, ...]
    work: tuple[Pod, ...]
    pod_by_owner: dict[str, Pod]
    is_time_independent: bool
    namespaces: frozenset[str]
    blocking: dict[_Key, dict[str, tuple[Hold, ...]]]

    def is_valid_for(self, node_pods: tuple[Pod, ...]) -> bool:
        """Return whether the entry can be reused for these pods at any later time."""
        is_same = len(self.pods) == len(node_pods) and all(
            map(is_, self.pods, node_pods, strict=True)
        )
        return is_same and self.is_time_independent


def _are_schedulers_unchanged(view: View, earlier: View) -> bool:
    is_same = view.settings.equivalent_schedulers == earlier.settings.equivalent_schedulers
    return is_same and are_templates_unchanged(view, earlier)


def _list_stale_namespaces(view: View, earlier: View) -> frozenset[str] | None:
    """Return the namespaces in which other pods may block a node now, or None for all."""
    if (view.settings.surge, view.identity) != (earlier.settings.surge, earlier.identity):
        return None
    may_surge = surge_eligibility.is_possible(view) or surge_eligibility.is_possible(earlier)
    changes = [view.changed_since(earlier, PDBS)]
    if may_surge:
        if surge_default.list_pools(view) != surge_default.list_pools(earlier):
            return None
        resources = (*SURGE_RESOURCES, NAMESPACES, REPLICA_SETS, DAEMON_SETS)
        changes += [view.changed_since(earlier, resource) for resource in resources]
    if None in changes:
        return None
    return frozenset(namespace or name for keys in changes for namespace, name in keys or ())


class CandidateCache:
    """Method-independent node data for one view and moment."""

    named_only: Container[str] = ()
    """The nodes that no method may choose, and that are evaluated only for messages."""

    def __init__(
        self,
        view: View,
        moment: Moment,
        previous: CandidateCache | None = None,
        *,
        index_pods: bool = False,
    ) -> None:
        """``previous`` is the last pass's cache. Set ``index_pods`` if most nodes are queried."""
        self.view = view
        self.moment = moment
        self._timeouts = pods.get_stuck_timeouts(view)
        self._pods = view.pods_by_node() if index_pods else None
        self._unreadable = view.nodes_with_unreadable_pods()
        self._node_claims: dict[str, NodeClaim | None] = {}
        self._errors: dict[int, tuple[FieldError, ...]] = {}
        self.entries: dict[str, _Entry] = {}
        """The entries computed so far, by node name. Later passes never modify them."""
        if previous and not _are_schedulers_unchanged(view, previous.view):
            previous = None
        changed = None if previous is None else _list_stale_namespaces(view, previous.view)
        self._stale_namespaces = changed or frozenset()
        self._previous_entries: dict[str, _Entry] = {}
        if previous is not None and changed is not None:
            self._inherit_entries(previous)
        self._pdbs: dict[tuple[str, int], tuple[PodDisruptionBudget, ...]] = {}
        self._surge_risks: dict[object, bool] = {}
        self.candidates: dict[str, Candidate] = {}
        """Candidates built so far, by node name, reused by later methods."""

    def _inherit_entries(self, previous: CandidateCache) -> None:
        """A cache that has read no node passes on the entries that it has inherited."""
        self._previous_entries = previous.entries or previous._previous_entries
        if not previous.entries:
            self._stale_namespaces |= previous._stale_namespaces

    @cached_property
    def nodes(self) -> list[Node]:
        """The nodes that the methods evaluate, sorted by name."""
        return self.view.sorted(NODES)

    @cached_property
    def successors(self) -> Successors:
        return Successors(self.view, self.moment, self._pods)

    @cached_property
    def running_work(self) -> running_work.RunningWork:
        return running_work.RunningWork(self.view, self.moment)

    def restrict(self, predicate: Callable[[Node], bool]) -> None:
        """Evaluate only the matching nodes. The others can still receive pods."""
        self.nodes = [*filter(predicate, self.nodes)]

    def get_pdbs(self, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
        """Return the PDBs that select a pod. Pods that share a labels object share the cached
        result.
        """
        key = (pod.metadata.namespace, id(pod.metadata.labels))
        if key not in self._pdbs:
            self._pdbs[key] = pdb_checks.get_pdbs(self.view, pod)
        return self._pdbs[key]

    def may_surge_keep_node(self, pod: Pod) -> bool:
        """Return False if the pod's surge cannot keep its node. Replicas share the result."""
        meta = pod.metadata
        annotation = meta.annotations.get(names.SURGE)
        key = (meta.namespace, meta.owner_references, annotation, pod.is_released)
        if (risk := self._surge_risks.get(key)) is None:
            risk = self._surge_risks[key] = surge_eligibility.may_keep_node(self.view, pod)
        return risk

    def get_node_claim(self, node: Node) -> NodeClaim | None:
        """Return the node's NodeClaim, or None if it has none or is not managed."""
        if node.name not in self._node_claims:
            node_claim, managed = self.view.node_claim_for_node(node), None
            if node_claim is not None and ownership.is_managed_node(self.view, node):
                managed = observe_mode.with_observed_conditions(self.view, node_claim)
            if managed is not None and not get_mode(self.view.identity).writes_conditions:
                is_empty = not self.get_counted_pods(node.name)
                managed = with_derived_conditions(
                    self.view, managed, self.moment, is_empty=is_empty
                )
            self._node_claims[node.name] = managed
        return self._node_claims[node.name]

    def get_errors(self, node_pool: NodePool) -> tuple[FieldError, ...]:
        errors = self._errors.get(id(node_pool))
        if errors is None:
            errors = self._errors[id(node_pool)] = validate(node_pool)
        return errors

    def get_counted_pods(self, node: str) -> tuple[Pod, ...]:
        return self._get_entry(node).counted

    def get_work_pods(self, node: str) -> tuple[Pod, ...]:
        """Return the counted pods that the rules for running work may apply to."""
        return self._get_entry(node).work

    def has_complete_owners(self, node: str) -> bool:
        """Return whether the owners of all counted pods have all their replicas."""
        return self.successors.are_complete(self._get_entry(node).pod_by_owner)

    def get_reused_holds(self, candidate: Candidate, method: Method) -> dict[str, tuple[Hold, ...]]:
        """Return the store, by rule, for the holds that depend only on the node's pods."""
        node, node_claim = candidate.node, candidate.node_claim
        # Those of a repair depend on the node's drain deadline too.
        if node.name in self._unreadable or method is Method.REPAIR:
            return {}
        key = (method, node.uid, node_claim.uid, node_claim.name)
        return self._get_entry(node.name).blocking.setdefault(key, {})

    def expire_holds(self, node: str) -> None:
        """Keep later passes from reusing the node's holds, which depend on pods elsewhere."""
        entry = self._get_entry(node)
        self.entries[node] = msgspec.structs.replace(entry, is_time_independent=False)

    def _get_entry(self, node: str) -> _Entry:
        entry = self.entries.get(node)
        if entry is None:
            entry = self.entries[node] = self._build_entry(node)
        return entry

    def _build_entry(self, node: str) -> _Entry:
        checkpoint()
        node_pods = self.view.pods_on(node) if self._pods is None else self._pods.get(node, ())
        previous = self._previous_entries.get(node)
        if previous is not None and previous.is_valid_for(node_pods):
            if previous.namespaces.isdisjoint(self._stale_namespaces):
                return previous
            return msgspec.structs.replace(previous, blocking={})
        counted = pods.filter_counted(node_pods, self.moment, self._timeouts)
        return _Entry(
            pods=node_pods,
            counted=counted,
            work=tuple(filter(running_work.is_relevant, counted)),
            pod_by_owner={owner.uid: p for p in counted if (owner := p.metadata.controller)},
            is_time_independent=not any(
                pod.is_deleting or pod_protection.has_timed_protection(pod) for pod in node_pods
            ),
            namespaces=frozenset(pod.namespace for pod in node_pods),
            blocking={},
        )
