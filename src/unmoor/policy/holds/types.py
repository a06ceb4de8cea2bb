"""The rows of the table of holds, and the context in which their checks run."""

from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from functools import cached_property
from math import inf
from typing import NamedTuple, cast

import msgspec

from unmoor.drain import pods
from unmoor.drain.context import MoveContext, NodeDeadlines, NodeDrain
from unmoor.drain.recovery import displaced_pods, stall
from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, PartialDrain
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool, with_disruption
from unmoor.model.kinds import AnyResource
from unmoor.model.moment import Moment
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import DISRUPTION_METHODS, Hold, Method, Reason, Scope


class Stage(StrEnum):
    """The points at which a node can be held, in the order in which it passes them."""

    PROPOSAL = "proposal"
    """A method chooses the nodes of a command."""
    PENDING = "pending"
    """The command has cordoned the node, and is validated."""
    LAUNCHING = "launching"
    """The command waits for its replacements."""
    DRAIN_START = "drain_start"
    """The command is in the phase Deleting, but the drain of this node has not begun."""
    EVICTION = "eviction"
    """The drain of the node has begun."""


class Action(StrEnum):
    """What a command does with a node that is held."""

    RELEASE = "release"
    """It goes on without the node, which takes pods again."""
    WAIT = "wait"
    """It waits, unless the hold clears ``may_wait``. A drain keeps only the hold's ``pods``."""
    RECHECK = "recheck"
    """Like ``WAIT``, but checked only when the command is ready for its next phase."""


class Ignore(msgspec.Struct, frozen=True):
    """The rule does not apply at a stage."""

    why: str

    def __str__(self) -> str:
        return f"ignored, because {self.why}"


class Enforced(msgspec.Struct, frozen=True):
    """The rule applies at a stage, but something else enforces it there."""

    why: str

    def __str__(self) -> str:
        return f"enforced, because {self.why}"


type Cell = Action | Ignore | Enforced


class Stages(NamedTuple):
    """What a rule does after the proposal. There are no defaults, so each gap needs a reason."""

    pending: Cell
    launching: Cell
    drain_start: Cell
    eviction: Cell


class Deadline(StrEnum):
    """What can end a hold against repair, expiration or drift although its cause remains."""

    MAX_WAIT = "unmoor.maxWait"
    GRACE_PERIOD = "terminationGracePeriod"
    ROLLOUT = names.ROLLOUT_DEADLINE


class Gate(NamedTuple):
    """The line of ``unmoor explain`` that shows a rule, and its text if nothing holds the node."""

    name: str
    passes: str


class Rule(msgspec.Struct, frozen=True, eq=False):
    """One row of the table.

    A rule has a check for the ``cluster``, for a ``pool`` and a budget reason, or for a ``node``.
    If it has several, only the narrowest that suits the subject runs, so that one must include the
    wider holds. The results for the cluster and for a pool are computed once in a context.
    """

    name: str
    gate: Gate
    summary: str
    """A clause that says when the rule holds a node."""
    reasons: tuple[Reason, ...]
    stages: Stages
    cluster: Callable[[HoldContext], Iterable[Hold]] | None = None
    pool: Callable[[HoldContext, NodePool, str], Iterable[Hold]] | None = None
    node: Callable[[HoldContext, Candidate], Iterable[Hold]] | None = None
    methods: frozenset[Method] = DISRUPTION_METHODS
    yields_to: tuple[Deadline, ...] = ()
    max_wait_case: str = ""
    """A clause for the manual that says when the check sets ``Hold.yields_to_max_wait``."""
    reads: tuple[AnyResource, ...] = ()
    """What the check reads during a drain, besides nodes and pods. Direct ``apply`` watches it."""
    is_reused: bool = False
    """The result for a node stays valid for as long as its entry in the ``CandidateCache``."""

    @property
    def scope(self) -> Scope:
        """The furthest that a hold of this rule can reach."""
        if self.cluster:
            return Scope.CLUSTER
        return Scope.POOL if self.pool else Scope.NODE

    def get_cell(self, stage: Stage) -> Cell:
        """Every rule applies to proposals."""
        return Action.WAIT if stage is Stage.PROPOSAL else cast("Cell", getattr(self.stages, stage))


class HoldContext:
    """What the checks read for one method and stage. ``Method.LIFECYCLE`` stands for any method."""

    stage = Stage.PROPOSAL
    command: Disruption | None = None
    """The command that is checked, after the proposal. That of ``unmoor apply`` has no name."""
    started_at = -inf
    """The monotonic time of the controller's first pass."""
    reason = ""
    """A budget reason that replaces the method's own."""
    lists_all = False
    """Set if every pod that keeps a node is wanted, and not only the first few of each rule."""

    def __init__(self, view: View, moment: Moment, method: Method = Method.LIFECYCLE) -> None:
        self.view, self.moment, self.method = view, moment, method
        self.results: dict[object, object] = {}
        self.overridden: dict[str, Hold] = {}
        """The first hold that a ``terminationGracePeriod`` overrides, by the name of its node."""
        self._is_pass = False
        self._evictable: tuple[Candidate | None, Sequence[Pod]] = (None, ())

    @classmethod
    def for_pass(cls, ctx: DisruptionContext, method: Method = Method.LIFECYCLE) -> HoldContext:
        """Return a context for proposals, which shares its results with the rest of the pass."""
        new = cls(ctx.view, ctx.moment, method)
        new.state, new._is_pass = ctx, True
        new.results = cast("dict[object, object]", ctx.cached.setdefault((cls, method), {}))
        return new

    @classmethod
    def for_cache(cls, cache: CandidateCache, method: Method) -> HoldContext:
        new = cls(cache.view, cache.moment, method)
        new.cache = cache
        return new

    @classmethod
    def for_command(
        cls, view: View, command: Disruption, moment: Moment, stage: Stage | None = None
    ) -> HoldContext:
        """Return a context for a command. Without ``stage``, it must not have begun to drain."""
        method = next((m for m in Method if m == command.spec.method), Method.LIFECYCLE)
        is_launching = command.phase is DisruptionPhase.LAUNCHING
        new = cls(view, moment, method)
        new.command, new.stage = (
            command,
            stage or (Stage.LAUNCHING if is_launching else Stage.PENDING),
        )
        return new

    @cached_property
    def state(self) -> DisruptionContext:
        """The outages, rollouts and other commands. No check may build its simulation."""
        ctx = DisruptionContext(self.view, self.moment)
        return ctx.for_command(self.command) if self.command else ctx

    @cached_property
    def cache(self) -> CandidateCache:
        return (
            self.state.candidate_cache if self._is_pass else CandidateCache(self.view, self.moment)
        )

    @cached_property
    def nodes(self) -> Sequence[Candidate]:
        """The nodes that the command has yet to remove or partly drain, which share its budgets."""
        if self.command is None:
            return ()
        remaining = [*stall.list_remaining_nodes(self.view, self.command)]
        remaining += displaced_pods.list_nodes(self.view, self.command.partial_drains)
        return [
            self.to_candidate(n) for n in remaining if not ownership.is_being_removed(self.view, n)
        ]

    def to_candidate(self, node: Node) -> Candidate:
        """Describe a command's node. A pause must still stop its drain if its pool is gone."""
        view, name = self.view, node.node_pool_name
        pool = view.node_pool(name) or with_disruption(
            NodePool(metadata=ObjectMeta(name=name)), budgets=()
        )
        counted = pods.filter_counted(
            view.pods_on(node.name), self.moment, pods.get_stuck_timeouts(view)
        )
        claim = view.node_claim_for_node(node) or NodeClaim()
        return Candidate(node, claim, pool, self.filter_leaving(node, counted))

    def get_partial_drain(self, node: Node) -> PartialDrain | None:
        drains = self.command.partial_drains if self.command else ()
        return next((d for d in drains if d.node.name == node.name), None) if drains else None

    def filter_leaving(self, node: Node, node_pods: tuple[Pod, ...]) -> tuple[Pod, ...]:
        """Leave out the pods that stay on a partly drained node."""
        drain = self.get_partial_drain(node)
        return tuple(p for p in node_pods if p.uid in drain.pods.values()) if drain else node_pods

    @property
    def is_draining(self) -> bool:
        return self.stage in {Stage.DRAIN_START, Stage.EVICTION}

    def get_reason(self, candidate: Candidate | None = None) -> str:
        """Return the reason, such as ``Drifted``, that selects budgets, windows and paces."""
        is_empty = candidate is not None and not (
            candidate.pods or self.get_partial_drain(candidate.node)
        )
        return self.reason or voluntary_commands.get_budget_reason(self.method, is_empty=is_empty)

    def list_evictable(self, candidate: Candidate) -> Sequence[Pod]:
        """Return the pods that a drain of the node would evict."""
        if self._evictable[0] is not candidate:  # The rules visit one node after another.
            timeouts = pods.get_stuck_timeouts(self.view)
            self._evictable = (
                candidate,
                pods.filter_evictable(candidate.pods, self.moment, timeouts),
            )
        return self._evictable[1]

    def build_move_context(self, candidate: Candidate) -> MoveContext:
        """A hold is found without deadlines, and ``workload_waits`` then applies them."""
        drain = drains.build_drain(self.view, candidate.node, self.method, self.moment)
        return self.to_move_context(drain._replace(deadlines=NodeDeadlines(), is_endless=True))

    def to_move_context(self, drain: NodeDrain) -> MoveContext:
        moves = MoveContext(self.view, drain, self.moment)
        moves.successors = self.cache.successors
        moves.availabilities = self.get_cached(MoveContext, dict)
        return moves

    def get_cached[T](self, key: object, build: Callable[[], T]) -> T:
        """Return the result of ``build``, which is called once for each key."""
        if key not in self.results:
            self.results[key] = build()
        return cast("T", self.results[key])
