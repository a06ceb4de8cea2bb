"""Observations: timestamped results of queries to the cloud and the API server.

A step that needs external state returns an effect, and reads the result from the View on its next
run. Observations are only a cache: losing one costs a repeated query, never correctness.
"""

from enum import StrEnum

import msgspec

from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.moment import Moment

MAX_RETRY_AFTER_S = 60.0
"""A longer Retry-After from a server is shortened to this."""
MAX_RETRY_GAP_S = 30.0
"""Two failures of a request that are this far apart do not show that it failed in between."""


class QueryKind(StrEnum):
    """The kinds of query. Each docstring reads "what is asked about -> the stored result"."""

    INSTANCE = "instance"
    """Provider ID -> CloudInstance, or a NOT_FOUND problem."""
    INSTANCES = "instances"
    """Cluster name -> tuple of CloudInstance."""
    POWER = "power"
    """Node UID -> the PowerState that the fencing plug-in reports."""
    LAUNCH = "launch"
    """Launch token -> CloudInstance."""
    TERMINATION = "termination"
    """Provider ID -> True if the cloud accepted the termination."""
    EVICTION = "eviction"
    """Pod UID -> True if the eviction was accepted."""
    EVICTION_IN_FLIGHT = "eviction-in-flight"
    """Pod UID -> True from the step that decides an eviction until its outcome is known."""
    ADMITTED_EVICTION = "admitted-eviction"
    """Pod UID -> True, when the webhook last admitted its eviction from a drained node."""
    REFUSED_EVICTION = "refused-eviction"
    """Pod UID -> True, when the webhook last refused its eviction."""
    EXTERNAL_DRAIN = "external-drain"
    """Node name -> the waits of its client, from the first request until the sign is gone."""
    OWNER_COUNT = "owner-count"
    """Owner UID -> its OwnerCount, if its pods are counted, from when it last lost one."""
    EVICTION_BELOW_FLOOR = "eviction-below-floor"
    """Workload -> the Loss of a pod that the webhook admitted although the floor needed it."""
    EXCLUSION_IN_FLIGHT = "exclusion-in-flight"
    """Node UID -> True from the step that decides to take the node out of its load balancers."""
    RELEASE_IN_FLIGHT = "release-in-flight"
    """Pod UID -> True from the step that decides to start its surge until the response."""
    WRITE = "write"
    """Object UID -> the problem if its last write was rejected, otherwise True.

    Nothing is stored for a pod's eviction or deletion, or until a write is first rejected.
    """
    RELEASE_DRY_RUN = "release-dry-run"
    """Pod UID -> True if the API server would accept the patch that starts its surge."""
    RESTORE_DRY_RUN = "restore-dry-run"
    """Pod UID -> True if the API server would accept the pod as undoing its surge leaves it."""
    CREATION = "creation"
    """Owner UID -> the problem if creating an object for it was last rejected, otherwise True.

    Nothing is stored until the first rejection.
    """
    CREATED_CLAIM = "created-claim"
    """Name of a replacement -> its NodeClaim as this process created it, even if it is gone."""
    PODS = "pods"
    """Node name -> when the uncached list of its pods began (monotonic). The View has the pods."""
    POD_EVENTS = "pod-events"
    """Pod UID -> the reasons of its events, as a frozenset."""
    NODES = "nodes"
    """The word "all" -> when the uncached list of nodes began (monotonic). The View has them."""
    INSTANCE_TYPES = "instance-types"
    """Provider scheme -> tuple of InstanceType."""
    CATALOG_GAPS = "catalog-gaps"
    """Provider scheme -> CatalogGaps, recorded with the instance types."""
    PRICES = "prices"
    """The key of a singleton reconciler -> PriceStatus, recorded with the instance types.

    Only a controller beside Karpenter has it.
    """
    SELECTION = "selection"
    """``SelectorTerms.subject`` -> Selection."""
    UNAVAILABLE_OFFERING = "stock-out"
    """``str(OfferingName)`` -> the number of insufficient-capacity errors in a row.

    Nothing is stored until the first such error.
    """
    CAPACITY = "capacity"
    """Owner UID -> the problem if its last launch failed for lack of capacity, otherwise True.

    Nothing is stored until the first such error.
    """
    REGISTRATION_FAILURES = "no-show"
    """NodePool version and ``str(OfferingName)`` -> how many NodeClaims in a row did not come up.

    The controller records this itself, without a query.
    """
    LAUNCH_FAILURES = "launch-failures"
    """Keyed like REGISTRATION_FAILURES -> how many of the pool's instances in a row ended early."""
    NOMINATION = "nomination"
    """``str(Ref)`` of a node or NodeClaim -> the keys of the pods that unmoor nominated to it."""
    DESTINATION = "destination"
    """UID of a pod whose node has a spot warning -> Ref of the node or NodeClaim planned for it."""
    ASSUMED_CONDITIONS = "supposed"
    """NodeClaim UID -> the conditions that observe mode would have written to the NodeClaim."""
    RANKS = "ranks"
    """The key of a singleton reconciler -> the Rank of each node that should have soft taints."""
    MESSAGES = "messages"
    """Queue name -> number of messages received; each is stored under INTERRUPTION."""
    SCHEDULED_EVENTS = "scheduled-events"
    """Cluster name -> number of scheduled events; each is stored under INTERRUPTION."""
    INTERRUPTION = "interruption"
    """Notice ID -> Interruption, until it is acknowledged."""
    STATUS_CHECKS = "status-checks"
    """The word "all" -> the IDs of failing instances, each with the start time or None."""
    ALERTS = "alerts"
    """A Prometheus query -> the first few series that it returned, as text."""
    FIRING_ALERTS = "firing-alerts"
    """A Prometheus query -> its last ALERTS result that had a series."""
    EVICTED_PODS = "evicted-pods"
    """Pod UID -> the Eviction that the watch showed, whatever requested it, for a few minutes."""
    MOVE = "move"
    """Pod UID -> the MoveRecord of a pod that this process has moved, for a few minutes."""
    RECORD = "record"
    """The name of the daily record's ConfigMap -> that ConfigMap, which is not watched."""
    OBJECT = "object"
    """``str(Ref)`` -> True after a live read; the object is in the View."""


API_SERVER_QUERIES = frozenset(
    (QueryKind.OBJECT, QueryKind.PODS, QueryKind.POD_EVENTS, QueryKind.NODES, QueryKind.RECORD)
)
"""The queries that go to the API server instead of the cloud."""


class ProblemKind(StrEnum):
    """Why a request failed. The interpreter maps every API or cloud error to one of these."""

    NOT_FOUND = "not-found"
    CONFLICT = "conflict"
    """A precondition failed because of a concurrent write."""
    TOO_MANY_REQUESTS = "too-many-requests"
    """HTTP 429. For an eviction, a PDB blocks it for now."""
    INSUFFICIENT_CAPACITY = "insufficient-capacity"
    INVALID = "invalid"
    """The request will never be accepted as it is."""
    FORBIDDEN = "forbidden"
    FAILED = "failed"
    """Rejected for another reason; nothing was changed."""
    UNKNOWN = "unknown"
    """The outcome is unknown: timeout or broken connection."""


class Problem(msgspec.Struct, frozen=True):
    """A failed request, with the server's message and Retry-After.

    ``unavailable_offerings`` are the offerings that the cloud reported as out of capacity.
    """

    kind: ProblemKind
    message: str = ""
    code: int = 0
    retry_after_s: float | None = None
    unavailable_offerings: tuple[OfferingName, ...] = ()
    keeps_token: bool = False
    """Whether a launch must be retried with the same idempotency token.

    It failed before the cloud checked the token, so an earlier call may have succeeded.
    """

    @property
    def is_denial(self) -> bool:
        return self.kind in {ProblemKind.FORBIDDEN, ProblemKind.INVALID}


class Observation[T](msgspec.Struct, frozen=True):
    """The result of a query. ``result`` is None exactly when there is a ``problem``."""

    at: Moment
    result: T | None = None
    problem: Problem | None = None
    started_at: float | None = None
    previous: T | None = None
    """The last successful result before this one, if any. It is set only for SELECTION queries."""
    is_outdated: bool = False
    """Whether the query must be repeated at once. The result stays in use until then."""
    first_failed_at: float | None = None
    """When the first of the earlier attempts failed (monotonic), if this is one of a series."""

    def after_failure(self, earlier: Observation[T] | None) -> Observation[T]:
        if not (self.problem and earlier and earlier.problem):
            return self
        if self.at.mono >= earlier.at.after(MAX_RETRY_GAP_S):
            return self
        return msgspec.structs.replace(self, first_failed_at=earlier.failing_since)

    @property
    def failing_since(self) -> float:
        return self.at.mono if self.first_failed_at is None else self.first_failed_at

    def with_previous(self, earlier: Observation[T] | None) -> Observation[T]:
        if earlier is None:
            return self
        previous = earlier.previous if earlier.result is None else earlier.result
        return msgspec.structs.replace(self, previous=previous)

    @property
    def requested_at(self) -> float:
        """When the query was sent (monotonic); the result may be that old."""
        return self.at.mono if self.started_at is None else self.started_at

    def retry_at(self, delay_s: float) -> float:
        """Return when to query again (monotonic): after ``delay_s``, or a longer Retry-After."""
        if self.is_outdated:
            return self.at.mono
        retry_after_s = 0.0 if self.problem is None else self.problem.retry_after_s or 0.0
        return self.at.after(max(delay_s, min(retry_after_s, MAX_RETRY_AFTER_S)))

    @property
    def is_not_found(self) -> bool:
        return self.problem is not None and self.problem.kind is ProblemKind.NOT_FOUND
