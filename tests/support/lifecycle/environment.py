"""A fake cluster that applies the effects of reconcile steps and advances time.

It implements merge patches with preconditions, finalizers, graceful deletion, evictions with PDBs,
and launches by token. Other API behaviour is tested against the embedded API server.
"""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from typing import Any

import msgspec

from tests.support import builders, pool_kinds
from tests.support.lifecycle import observations, rejections
from tests.support.lifecycle.merge_patch import merge
from unmoor.drain.pdbs.pdb_checks import get_pdbs
from unmoor.lifecycle.moves.events import build_events
from unmoor.model.cloudprovider.types import CloudInstance, InstanceState, InstanceType
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object, Ref
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, PODS, object_ref, to_core, to_wire
from unmoor.model.moment import Moment
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import OperatorIdentity, View
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import (
    AnyEffect,
    AssumeConditions,
    Create,
    Delete,
    Evict,
    Launch,
    MarkUnavailable,
    MetricSample,
    Nominate,
    Observe,
    Patch,
    Publish,
    RecordRanks,
    Terminate,
)
from unmoor.steps.step import Step

StepFunction = Callable[[View, Any, Any, Moment], Step[Any]]
KeyLister = Callable[[View], Iterable[str]]
EffectPredicate = Callable[[AnyEffect], bool]
MAX_STEPS_PER_INSTANT = 200
"""A key that is reconciled this often without time passing is in a hot loop."""
MAX_IDLE_TICKS = 10
"""An unrelated event can start a step at any time, so ``run`` also steps keys that are not due."""


class FakeReconciler(msgspec.Struct, frozen=True):
    """A reconcile function and its keys."""

    name: str
    step: StepFunction
    keys: KeyLister


class FakeEnvironment:
    """Objects, instances and a clock."""

    def __init__(
        self,
        *objects: Object,
        instances: Iterable[CloudInstance] = (),
        settings: Settings = Settings(),
        identity: OperatorIdentity = builders.IDENTITY,
    ) -> None:
        self.view = builders.make_view(*objects, settings=settings, identity=identity)
        self.cloud = {instance.provider_id: instance for instance in instances}
        self.moment = builders.moment()
        self.skew_s = 0.0
        """How far the controller's wall clock is ahead of the servers'."""
        self.effects: list[AnyEffect] = []
        self.moves: dict[str, MoveRecord] = {}
        """The records of the moved pods, by UID."""
        self.metrics: list[MetricSample] = []
        self.fails: EffectPredicate = lambda _: False
        """Requests that never arrive."""
        self.refuses: EffectPredicate = lambda _: False
        """Writes that the API server rejects."""
        self.loses_response: EffectPredicate = lambda _: False
        """Requests that are applied, but whose response is lost."""
        self.memories: dict[tuple[str, str], Any] = {}
        self.types: tuple[InstanceType, ...] = ()
        self.selection: Selection | None = Selection()
        """The result of resolving any selectors."""
        self.stuck_pods: set[str] = set()
        self.missed_by_watch: list[Object] = []
        """Objects that only a live read finds."""
        self.live_read_problem: Problem | None = None
        self.types_problem: Problem | None = None
        self.launch_problems: list[Problem] = []
        self.lost_launches = 0
        self.eviction_problem: Problem | None = None
        self.termination_problem: Problem | None = None
        self.acted = False
        self._is_dirty = False
        """Whether an effect has failed or an object has gone, so that the next tick must step."""
        self._pod_exit_times: dict[str, datetime] = {}
        self._version = 1

    # Queries
    def names(self, kind: str) -> list[str]:
        return sorted(obj.name for obj in self.view._objects[kind].values())

    def events(self, reason: str = "") -> list[Publish]:
        published = [effect for effect in self.effects if isinstance(effect, Publish)]
        published += (event for move in self.moves.values() for event in build_events(move))
        return [event for event in published if reason in {"", event.reason}]

    def effects_by_type(self, kind: type[Any]) -> list[Any]:
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def metric_total(self, name: str) -> float:
        return sum(sample.value or 0 for sample in self.metrics if sample.name == name)

    # Actions
    def put(self, obj: Object) -> None:
        """Change or create an object from outside."""
        self._store(pool_kinds.convert(obj, self.view.identity.api))

    def _store(self, obj: Object) -> None:
        self._version += 1
        meta = msgspec.structs.replace(obj.metadata, resource_version=str(self._version))
        self.view._put(msgspec.structs.replace(obj, metadata=meta))

    def change(self, obj: Object | None, **fields: Any) -> None:
        """Change some fields of an object as it is now."""
        assert obj is not None
        self._store(builders.replace_fields(obj, **fields))

    def drop(self, obj: Object | None) -> None:
        """Take an object away from outside."""
        assert obj is not None
        self.view._drop(KIND_BY_TYPE[type(obj)], obj.key)
        self._is_dirty = True

    def restart(self) -> None:
        """Lose all in-memory state, as a controller restart does."""
        self.memories.clear()
        self.view._observations.clear()

    def wait(self, delay_s: float) -> None:
        """Advance time, and remove pods whose grace period has ended unless they are stuck."""
        self.moment = Moment(
            self.moment.wall + timedelta(seconds=delay_s), self.moment.mono + delay_s
        )
        for pod in list(self.view.all(PODS).values()):
            exit_at = self._pod_exit_times.get(pod.uid, pod.gone_by)
            is_over = exit_at is not None and exit_at <= self.moment.wall
            if is_over and pod.name not in self.stuck_pods and not pod.metadata.finalizers:
                self.drop(pod)

    def step(self, reconciler: FakeReconciler, key: str) -> Step[Any]:
        """Reconcile one key and apply the effects."""
        memory = self.memories.get((reconciler.name, key))
        wall = self.moment.wall + timedelta(seconds=self.skew_s)
        step = reconciler.step(self.view, key, memory, Moment(wall, self.moment.mono))
        self.memories[reconciler.name, key] = step.memory
        self.acted = False
        for effect in step.effects:
            self.effects.append(effect)
            if self.fails(effect):
                problem: Problem | None = self._time_out(effect)
            elif isinstance(effect, Patch | Delete | Create) and self.refuses(effect):
                problem = Problem(ProblemKind.FORBIDDEN, "denied by a webhook", code=403)
                self._record(*rejections.observation_key(effect), None, problem)
            else:
                problem = self.apply(effect)
                if self.loses_response(effect):
                    problem = self._time_out(effect)
            if problem is None:
                self.metrics += effect.metrics
                self.moves = {move.uid: move for move in getattr(effect, "moves", ())} | self.moves
            else:
                self._is_dirty = True
            # As in the real loop: a failure is retried later, a result requeues at once.
            has_result = isinstance(effect, Evict | Launch | Observe | Terminate)
            kind = None if problem is None else problem.kind
            is_done = kind in {None, ProblemKind.NOT_FOUND, ProblemKind.CONFLICT}
            self.acted |= not isinstance(effect, Publish) and (has_result or is_done)
        return step

    def settle(self, *reconcilers: FakeReconciler) -> float | None:
        """Reconcile all keys until no effect is applied; return the next wake time."""
        for _ in range(MAX_STEPS_PER_INSTANT):
            acted, wake_times = False, []
            for reconciler in reconcilers:
                for key in sorted(reconciler.keys(self.view)):
                    step = self.step(reconciler, key)
                    acted |= self.acted
                    wake_times.append(step.wake_at)
            if not acted:
                return min((wake for wake in wake_times if wake is not None), default=None)
        raise AssertionError(f"still acting: {self.effects[-5:]}")

    def run(self, *reconcilers: FakeReconciler, for_s: float, tick_s: float = 1.0) -> None:
        """Step all keys, tick by tick, for some time.

        Like the real loop, it skips the ticks on which nothing has changed, failed or is due.
        """
        end, due = self.moment.mono + for_s, self.moment.mono
        while self.moment.mono < end:
            if self.moment.mono >= due or self._is_dirty:
                self._is_dirty = False
                wake_at = self.settle(*reconcilers)
                due = min(wake_at or end, self.moment.mono + MAX_IDLE_TICKS * tick_s)
            self.wait(tick_s)
        self.settle(*reconcilers)

    # Fake API server and cloud
    def _time_out(self, effect: AnyEffect) -> Problem:
        """Record a timeout, whose outcome is unknown."""
        problem = Problem(ProblemKind.UNKNOWN, "timeout")
        match effect:
            case Evict():
                self._record(QueryKind.EVICTION, effect.ref.uid, None, problem)
            case Launch():
                self._record(QueryKind.LAUNCH, effect.request.token, None, problem)
            case Terminate():
                self._record(QueryKind.TERMINATION, effect.provider_id, None, problem)
            case Observe():
                self._record(effect.kind, effect.subject, None, problem)
            case _:
                pass
        return problem

    def apply(self, effect: AnyEffect) -> Problem | None:
        match effect:
            case Patch():
                return self._patch(effect)
            case Create():
                return self._create(effect)
            case Delete():
                return self._delete(effect)
            case Evict():
                return self._evict(effect)
            case Launch():
                return self._launch(effect)
            case Terminate():
                return self._terminate(effect)
            case Observe():
                return self._observe(effect)
            case Nominate() | Publish() | MarkUnavailable() | AssumeConditions() | RecordRanks():
                for query_kind, subject, result in observations.recorded_observations(effect):
                    self._record(query_kind, subject, result, None)
        return None

    def _get(self, ref: Ref) -> Any | None:
        assert ref.uid, f"{ref} without a uid"
        return self.view.get_by_ref(ref)

    def _patch(self, effect: Patch) -> Problem | None:
        existing = self._get(effect.ref)
        if existing is None:
            return Problem(ProblemKind.NOT_FOUND)
        if effect.resource_version not in {"", existing.metadata.resource_version}:
            return Problem(ProblemKind.CONFLICT)
        before = msgspec.to_builtins(to_wire(existing))
        after = merge(before, effect.body)
        if effect.subresource != "status":
            after["status"] = before.get("status", {})
        elif after.get("metadata") != before.get("metadata"):
            return Problem(ProblemKind.INVALID)
        obj = to_core(msgspec.convert(after, KINDS[effect.ref.kind].type, strict=False))
        if obj.is_deleting and not obj.metadata.finalizers and effect.ref.kind != "Pod":
            self.drop(existing)
        elif obj != existing:
            self._store(obj)
        return None

    def _create(self, effect: Create) -> Problem | None:
        if self.view.get_by_ref(effect.ref) is not None:
            return None
        body = merge(
            effect.body,
            {
                "metadata": {
                    "name": effect.ref.name,
                    "uid": f"uid-{effect.ref.name}-{self._version}",
                    "creationTimestamp": self.moment.wall,
                },
                "status": None,
            },
        )
        self._store(msgspec.convert(body, KINDS[effect.ref.kind].type, strict=False))
        if (
            effect.owner is not None
            and self.view.observation(*rejections.observation_key(effect)) is not None
        ):
            self._record(*rejections.observation_key(effect), True, None)
        return None

    def _delete(self, effect: Delete) -> Problem | None:
        existing = self._get(effect.ref)
        if existing is None:
            return Problem(ProblemKind.NOT_FOUND)
        if effect.resource_version not in {"", existing.metadata.resource_version}:
            return Problem(ProblemKind.CONFLICT)
        if effect.ref.kind == "Pod":
            grace_s = existing.grace_s if effect.grace_s is None else effect.grace_s
            self._terminate_pod(existing, grace_s)
            return None
        if not existing.metadata.finalizers:
            self.drop(existing)
        elif not existing.is_deleting:
            self.change(existing, metadata__deletion_timestamp=self.moment.wall)
        return None

    def _terminate_pod(self, pod: Any, grace_s: int) -> None:
        before_s = pod.metadata.deletion_grace_period_seconds
        if grace_s == 0:
            self.drop(pod)
        elif pod.gone_by is None or grace_s < before_s:
            # The kubelet counts from now, the API server from the first deletion.
            self._pod_exit_times[pod.uid] = gone_by = self.moment.wall + timedelta(seconds=grace_s)
            if pod.gone_by is not None:
                gone_by = pod.gone_by - timedelta(seconds=before_s - grace_s)
            self.change(
                pod,
                metadata__deletion_timestamp=gone_by,
                metadata__deletion_grace_period_seconds=grace_s,
            )

    def _evict(self, effect: Evict) -> Problem | None:
        pod = self._get(effect.ref)
        problem = self.eviction_problem or rejections.eviction_error(self.view, pod)
        if problem is None:
            assert pod is not None
            if not pod.is_deleting:
                for pdb in get_pdbs(self.view, pod):
                    allowed = pdb.status.disruptions_allowed
                    self.change(pdb, status__disruptions_allowed=allowed - 1)
                self._terminate_pod(pod, pod.grace_s)
        self._record(QueryKind.EVICTION, effect.ref.uid, True if problem is None else None, problem)
        return problem

    def _launch(self, effect: Launch) -> Problem | None:
        token = effect.request.token
        launched = next(
            (instance for instance in self.cloud.values() if instance.token == token), None
        )
        if launched is None and self.launch_problems:
            problem = self.launch_problems.pop(0)
            self._record(QueryKind.LAUNCH, token, None, problem)
            for name in map(str, problem.unavailable_offerings):
                times = offerings.count_capacity_errors(self.view, name, self.moment)
                self._record(QueryKind.UNAVAILABLE_OFFERING, name, times, None)
            if effect.owner is not None and problem.kind is ProblemKind.INSUFFICIENT_CAPACITY:
                self._record(QueryKind.CAPACITY, effect.owner.uid, None, problem)
            return problem
        if launched is None:
            launched = builders.instance(
                f"i-{len(self.cloud)}",
                token=token,
                node_claim_name=effect.request.node_claim,
                launched_at=self.moment.wall,
            )
            self.cloud[launched.provider_id] = launched
        if effect.owner is not None:
            self._record(QueryKind.CAPACITY, effect.owner.uid, True, None)
        if self.lost_launches:
            self.lost_launches -= 1
            problem = Problem(ProblemKind.UNKNOWN, "timeout")
            self._record(QueryKind.LAUNCH, token, None, problem)
            return problem
        self._record(QueryKind.LAUNCH, token, launched, None)
        return None

    def _terminate(self, effect: Terminate) -> Problem | None:
        existing = self.cloud.get(effect.provider_id)
        problem = self.termination_problem
        if existing is None and problem is None:
            problem = Problem(ProblemKind.NOT_FOUND)
        if existing is None or problem is not None:
            self._record(QueryKind.TERMINATION, effect.provider_id, None, problem)
            return problem
        self.cloud[effect.provider_id] = msgspec.structs.replace(
            existing, state=InstanceState.SHUTTING_DOWN
        )
        self._record(QueryKind.TERMINATION, effect.provider_id, True, None)
        return None

    def _observe(self, effect: Observe) -> Problem | None:
        result: Any = self.moment.mono
        match effect.kind:
            case QueryKind.INSTANCE:
                result = self.cloud.get(effect.subject)
            case QueryKind.INSTANCES:
                result = tuple(
                    instance
                    for instance in self.cloud.values()
                    if instance.cluster == effect.subject
                )
            case QueryKind.INSTANCE_TYPES if self.types_problem is not None:
                self._record(effect.kind, effect.subject, None, self.types_problem)
                return self.types_problem
            case QueryKind.INSTANCE_TYPES | QueryKind.SELECTION as query_kind:
                result = self.types if query_kind is QueryKind.INSTANCE_TYPES else self.selection
            case QueryKind.PODS | QueryKind.NODES if self.live_read_problem is not None:
                self._record(effect.kind, effect.subject, None, self.live_read_problem)
                return self.live_read_problem
            case QueryKind.PODS:
                self._reveal(lambda obj: isinstance(obj, Pod) and obj.node_name == effect.subject)
            case QueryKind.NODES:
                self._reveal(lambda obj: KIND_BY_TYPE[type(obj)] == "Node")
            case QueryKind.OBJECT if (ref := effect.ref) is not None:
                self._reveal(lambda obj: (object_ref(obj).kind, obj.key) == (ref.kind, ref.key))
                result = True if self.view.get_by_ref(ref) is not None else None
            case _:
                raise AssertionError(f"{effect.kind} has its own effect")
        problem = Problem(ProblemKind.NOT_FOUND) if result is None else None
        self._record(effect.kind, effect.subject, result, problem)
        return problem

    def _reveal(self, matches: Callable[[Object], bool]) -> None:
        for obj in [obj for obj in self.missed_by_watch if matches(obj)]:
            self.missed_by_watch.remove(obj)
            self.put(obj)

    def _record(
        self, query_kind: QueryKind, subject: str, result: Any, problem: Problem | None
    ) -> None:
        earlier = (
            self.view.observation(query_kind, subject)
            if query_kind is QueryKind.SELECTION
            else None
        )
        self.view._observations[query_kind][subject] = Observation(
            self.moment, result, problem
        ).with_previous(earlier)
