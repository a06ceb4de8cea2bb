"""Names and defines every fact that ``table`` reads.

A drain supplies two limits. Its *hard end* is when the pod dies anyway, and its *patience* is how
long it waits for a workload. ``patience`` lists both for each kind of drain.
"""

from collections.abc import Callable, Iterator
from functools import cached_property
from typing import NamedTuple

from unmoor.drain.context import MoveContext, Template
from unmoor.drain.facts import (
    below_floor,
    coming_room,
    failing_successors,
    floor_check,
    floor_waits,
    futile_moves,
    last_replica,
    move_clock,
    patience,
    pinned_pods,
    refused_neighbours,
)
from unmoor.drain.facts.floor import FloorKind
from unmoor.drain.facts.floor_check import FloorCheck
from unmoor.drain.facts.successor import SuccessorState
from unmoor.drain.pdbs import pdb_bypass, pdb_checks
from unmoor.drain.surges import (
    full_quotas,
    optional_surge,
    second_surge,
    surge,
    surge_checks,
    surge_eligibility,
    surge_start,
)
from unmoor.drain.workloads import deployments, pod_groups, workload_health
from unmoor.drain.workloads.workload_health import StartFailure
from unmoor.drain.workloads.workload_health.start_failures import has_failed_to_start
from unmoor.model.core.pod import Pod


class GivenFacts(NamedTuple):
    """The facts that the caller hands over, since only it or another feature knows them.

    A caller that merely predicts a drain gives none of them.
    """

    is_overdue: bool = False
    """The deadline of the node has passed, or a forced drain has only the pod's grace period left
    while a PDB still holds it, or a repair has waited for nothing but such unready pods.
    """
    has_do_not_disrupt: bool = False
    """An annotation protects the pod on a node that goes anyway, whose deadline is not near."""
    has_running_work: bool = False
    """The pod has a Job to finish in a forced drain, whose deadline is not near."""
    is_outside_window: bool = False
    """A maintenance window is closed, or the nodes of another domain are draining."""
    awaits_earlier_pods: bool = False
    """It is a critical pod and others remain, or a command's eviction order has not reached it, or
    its node is being reclaimed and the node that is planned for it is still starting.
    """
    would_return: bool = False
    """It keeps being scheduled back onto the node, and it is too early for its last eviction."""
    awaits_pdb_turn: bool = False
    """A rollout's deadline lets it bypass its PDB, but other pods of that PDB are still moving."""
    is_refused_by_pdb: bool = False
    """The webhook has admitted its eviction before, and its PDB still refuses it."""
    earlier_failure: StartFailure | None = None
    """Before a drain: an earlier command or a rollout has shown that its workload's pods fail."""
    may_be_canary: bool = False
    """Before a drain: the pool's canary has not passed, and this node's drain could be the one."""


NOTHING_GIVEN = GivenFacts()


class PodFacts:
    """What is true of one pod at one moment. Each fact is computed when it is first read."""

    def __init__(
        self,
        ctx: MoveContext,
        pod: Pod,
        choose_floor: Callable[[PodFacts], FloorKind],
        given: GivenFacts = NOTHING_GIVEN,
    ) -> None:
        self.ctx, self.view, self.pod, self.given = ctx, ctx.view, pod, given
        self._choose_floor = choose_floor

    # The drain

    @property
    def has_drain_begun(self) -> bool:
        """The node is being drained. Before that, the table decides whether it can be chosen."""
        return self.ctx.drain.started is not None

    @property
    def drain_keeps_floors(self) -> bool:
        """This drain protects workloads, as commands, ``unmoor drain`` and the webhook do.

        The exceptions are ``--ignore-floors``, and unmoor's termination of a deleted or interrupted
        node in a cluster without Karpenter, whose evictions the webhook may still hold. The webhook
        also leaves the evictions of a command to that command.
        """
        return self.ctx.drain.keeps_floors

    @property
    def node_may_return(self) -> bool:
        """The node may take pods again, as after a reboot.

        That is assumed of ``unmoor drain``, and of a plain cordon such as that of kubectl. It is
        not so for a command, Karpenter, cluster-autoscaler or a notice from the cloud.
        """
        return self.ctx.drain.may_return

    @property
    def is_for_saving(self) -> bool:
        """The drain only saves money, as a consolidation does."""
        return self.ctx.drain.is_optional

    @property
    def allows_pending(self) -> bool:
        """``--allow-pending`` or ``unmoor.allowPending`` lets single replicas be down."""
        return self.view.settings.allow_pending or self.ctx.get_wait(self.pod).allows_pending

    @property
    def refused_neighbours(self) -> Iterator[PodFacts]:
        """The node's pods of other workloads whose evictions the client is still trying."""
        others = refused_neighbours.list_pods(self.ctx, self.pod)
        return (PodFacts(self.ctx, other, self._choose_floor) for other in others)

    @property
    def is_node_deleted(self) -> bool:
        """A command's node is deleted or interrupted, so that its drain cannot be cancelled."""
        return self.ctx.is_leaving

    @property
    def is_node_about_to_expire(self) -> bool:
        """Karpenter deletes the due node within ten minutes, and no webhook guards that drain."""
        return patience.is_about_to_expire(self.ctx, self.pod)

    @property
    def may_halt_rollout(self) -> bool:
        """The drain is a rollout's canary, and an unready pod of a surge may still halt it."""
        return self.ctx.rollout.has_unready_surges

    # Time

    @property
    def is_hard_end_near(self) -> bool:
        """Only the pod's grace period and ten seconds are left until it dies anyway.

        The hard end is that of a spot warning, a ``terminationGracePeriod`` or a ``--deadline``.
        After a spot warning of two minutes, at most one minute is reserved for the grace period.
        """
        return patience.is_hard_end_near(self.ctx, self.pod)

    @cached_property
    def has_move_timed_out(self) -> bool:
        """No pod of the workload has stopped, started or become available for a move's timeout.

        The clock starts no earlier than the drain. Under a cordon, the timeout is four minutes.
        Otherwise it is one minute if the successor is known to fail, five for a last replica, and
        ten for any other pod.
        """
        return move_clock.has_timed_out(self.ctx, self.pod)

    @cached_property
    def has_patience_ended(self) -> bool:
        """The move has timed out, and the workload has waited for the drain's whole patience.

        By default, that is four minutes under a cordon, and 72 hours for drift, expiration and
        Karpenter. It is endless for consolidation, cluster-autoscaler and a spot warning. In a
        repair, for a best-effort surge and if ``update_may_take_it_down``, it ends with the move's
        timeout. It restarts whenever a new replica becomes available.
        """
        is_over = patience.is_past_end(self.ctx, self.pod)
        return is_over and (not self.has_drain_begun or self.has_move_timed_out)

    @cached_property
    def has_long_unavailable_pod(self) -> bool:
        """Another pod has been unavailable for an hour, none is starting, and the patience is not
        endless.
        """
        return patience.has_long_unavailable_pod(self.ctx, self.pod)

    @cached_property
    def is_room_ruled_out(self) -> bool:
        """A new pod has been unschedulable for 45 seconds of the patience, no node is joining, and
        no autoscaler has reacted.
        """
        return coming_room.is_ruled_out(self.ctx, self.pod)

    @property
    def will_wait_end(self) -> bool:
        """Before a drain: the floor holds, or is expected to once the moving pods are available."""
        if self.ctx.successors.has_all_replicas(self.pod) or (check := self.floor) is None:
            return True
        return check.holds or floor_waits.will_end(self.ctx, self.pod, check)

    # The pod

    @property
    def serves(self) -> bool:
        """It is ready and not evicted yet, and its node is reachable and in no shifted zone."""
        view, pod = self.view, self.pod
        return workload_health.is_serving(view, pod) and not last_replica.was_evicted(view, pod)

    @property
    def is_released(self) -> bool:
        """Its surge has begun, so its ReplicaSet no longer owns it."""
        return self.pod.is_released

    @cached_property
    def is_pinned(self) -> bool:
        """A selector or a local volume lets it run only on this node."""
        return pinned_pods.is_pinned(self.view, self.pod)

    @property
    def keeps_crashing(self) -> bool:
        """It is ready at the moment, but restarts again and again."""
        return workload_health.keeps_crashing(self.pod, self.ctx.moment)

    @property
    def is_held_by_pdb(self) -> bool:
        """A PDB would refuse its eviction now. Before a drain, PDBs have a hold of their own."""
        pdbs = pdb_bypass.get_binding_pdbs(self.view, self.pod) if self.has_drain_begun else ()
        return pdb_checks.is_blocked_by_pdbs(self.pod, pdbs)

    @property
    def is_one_gang(self) -> bool:
        """All pods of its owner form one gang, which restarts as a whole."""
        return pod_groups.is_one_gang(self.view, self.pod)

    @property
    def keeps_returning(self) -> bool:
        """It and a sibling keep being scheduled back onto the node that a command drains."""
        return self.pod.uid in self.ctx.returning

    @property
    def is_leaving_together(self) -> bool:
        """It keeps returning to a node that must go, so all such pods are evicted together."""
        return self.ctx.is_returning_together(self.pod)

    # The floor

    @cached_property
    def comparison(self) -> FloorCheck | None:
        """Compares the workload with the floor that ``table.choose_floor`` gives the pod."""
        return floor_check.compare_with_floor(self.ctx, self.pod, self._get_floor_kind)

    @cached_property
    def floor(self) -> FloorCheck | None:
        """The ``comparison``, or None if neither a floor nor a partner can hold the pod."""
        check = self.comparison if workload_health.is_serving(self.view, self.pod) else None
        return check if check and (check.needed or check.partner) else None

    def _get_floor_kind(self, pod: Pod) -> FloorKind:
        facts = self if pod is self.pod else PodFacts(self.ctx, pod, self._choose_floor)
        return self._choose_floor(facts)

    @property
    def floor_holds(self) -> bool:
        """The floor from ``table.choose_floor`` holds without this pod and those being evicted.

        The full floor is the replicas less ``maxUnavailable``, and at least one. A Deployment of 8
        keeps 6 by default, one of 3 keeps 3, and a StatefulSet keeps all but one. A Job, a bare pod
        and a workload that has opted out have no floor. If a PDB keeps the floor by itself, only
        the last pod is checked here. Gangs count as one replica each, and a revision with its own
        traffic also keeps one pod.
        """
        return self.floor is None or self.floor.spare >= 0

    @property
    def partner_lacks_pod(self) -> bool:
        """Another StatefulSet of the same controller or application has an unavailable pod."""
        return self.floor is not None and self.floor.partner is not None

    @property
    def partner_lacks_room(self) -> bool:
        """That pod is unschedulable."""
        partner = self.floor.partner if self.floor else None
        unready = partner.list_unready(self.view) if partner else ()
        return any(pod.is_unschedulable for pod in unready)

    @property
    def has_no_floor(self) -> bool:
        """Its floor is ``FloorKind.NONE``, or it has no protected workload."""
        return self.comparison is None or not self.comparison.needed

    @property
    def is_alone(self) -> bool:
        """It is a single replica, the last good pod of a stuck release, or one of several pods on
        one ReadWriteOnce volume. A released pod is never alone.
        """
        view, pod, ctx = self.view, self.pod, self.ctx
        workload = None if pod.is_released else last_replica.get_protected_workload(view, pod)
        return workload is not None and not last_replica.can_have_other_replica(
            view, pod, workload, ctx.drain.moved, ctx.moment
        )

    @property
    def is_single_replica(self) -> bool:
        """Its workload should have only one pod."""
        return self.comparison is not None and below_floor.is_single(self.view, self.comparison)

    @property
    def is_last_pod(self) -> bool:
        """No other pod of its workload is available."""
        return self.comparison is not None and self.comparison.is_last_replica

    @property
    def costs_majority(self) -> bool:
        """Without it, a StatefulSet or another quorum of three or more has no majority."""
        return self.comparison is not None and self.comparison.costs_majority

    @property
    def keeps_most_pods(self) -> bool:
        """Without it, more than half of its workload's replicas are available."""
        check = self.comparison
        return check is not None and 2 * check.after_evictions > check.floor.workload.desired

    @property
    def is_below_floor_already(self) -> bool:
        """Even with this pod, its workload has fewer available pods than its floor."""
        check = self.comparison
        return check is not None and below_floor.is_below_floor(self.view, check)

    @cached_property
    def are_other_pods_available(self) -> bool:
        """The workload lacks no pods but those that ran on this node."""
        return below_floor.are_others_available(self.ctx, self.pod)

    # The successor

    @cached_property
    def successor_would_fail(self) -> bool:
        """The workload's newest pod crashes, lacks an image or is refused, and this node is not
        the cause.
        """
        return failing_successors.would_fail(self.ctx, self.pod)

    @property
    def would_leave_shared_volume(self) -> bool:
        """Before a drain: a move could separate the pods that share a ReadWriteOnce volume."""
        return not self.has_drain_begun and self.pod.uid in self.ctx.sharing_volumes

    @property
    def successor_cannot_start(self) -> bool:
        """Even without this pod, a new one is refused, or lacks its image or its configuration."""
        return self.ctx.successors.cannot_start(self.pod)

    @property
    def successor_is_not_created(self) -> bool:
        """Its owner has yet to create a missing pod, or its StatefulSet awaits a stuck member."""
        check = self.comparison
        return check is not None and below_floor.is_not_created(self.ctx, self.pod, check)

    @property
    def successor_runs_unready(self) -> bool:
        """The new pod of its surge runs, but crashes or has been unready beyond its start time."""
        new_pods = surge.list_new_pods(self.view, self.pod) if self.is_released else ()
        running = (new for new in new_pods if new.status.phase == "Running")
        return any(has_failed_to_start(self.view, new, self.ctx.moment) for new in running)

    @property
    def successor_lacks_room(self) -> bool:
        """A new pod of its workload is unschedulable, or its surge exceeds a quota."""
        check = self.comparison
        return check is not None and below_floor.lacks_room(self.ctx, self.pod, check)

    @cached_property
    def template(self) -> Template:
        """What the rollout of the node's pool has shown about its new nodes."""
        return self.ctx.rollout.get_template(surge.get_replica_set_uid(self.view, self.pod))

    @property
    def is_new_node_in_doubt(self) -> bool:
        """The new pod may fail because of its node.

        The pool's canary has not passed, or its rollout is halted. Outside adopted pools, no pod
        without ``hostNetwork`` has become ready on that node yet.
        """
        if self.template is not Template.PASSED:
            return True
        check = None if self.ctx.rollout.is_adopted else self.comparison
        return check is not None and below_floor.has_untested_node(self.view, self.pod, check)

    # The surge

    @cached_property
    def should_surge(self) -> bool:
        """The pod is released, or must be before it can go.

        An annotation requests that. By default, so does a single replica, and a Deployment whose
        spec or PDB can spare no pod, such as one of three with the default strategy. Other kinds of
        owner cannot surge, nor can a pod that is pinned, tolerates the cordon or has a
        ReadWriteOnce volume, nor one with ``Recreate``, ``maxSurge: 0`` or
        ``unmoor.dev/surge=false``. A surge is skipped once its patch was denied, or once it was
        undone for lack of room.
        """
        return surge_checks.should_surge(self.ctx, self.pod)

    @property
    def is_best_effort(self) -> bool:
        """It has ``unmoor.dev/surge=best-effort``, so it may go down if its surge fails."""
        return surge_eligibility.is_marked_best_effort(self.view, self.pod)

    @property
    def update_may_take_it_down(self) -> bool:
        """It is a released single replica with a ``maxUnavailable`` of one, and no annotation."""
        return surge_eligibility.accepts_downtime(self.view, self.pod)

    @property
    def has_invalid_annotation(self) -> bool:
        """Its surge annotation has an invalid value."""
        return surge_eligibility.is_misspelled(self.view, self.pod) and self.should_surge

    @property
    def surge_awaits_admission(self) -> bool:
        """It should surge by default, and its patch has been denied for less than a minute."""
        return self.ctx.drain.may_surge and surge_checks.awaits_admission(self.ctx, self.pod)

    @cached_property
    def surge_awaits_controllers(self) -> bool:
        """Unmoor is still listing Deployments, or a ReplicaSet is about to take the pod back."""
        return surge_checks.awaits_controllers(self.ctx, self.pod)

    @property
    def must_undo_surge(self) -> bool:
        """Its surge has begun, and can no longer help.

        An annotation, a strategy or a PDB now forbids it. Or a topology constraint, or a quota that
        has been full for a minute, lets the successor start only in place of the pod, and no
        annotation or PDB forbids that. Or it only saves time, and its new pod fails, is late or has
        no room. Or its successor has been refused for a minute under the webhook, and a new surge
        resets the ReplicaSet's backoff.
        """
        if not (self.pod.has_surge_marks and self.has_drain_begun and self.should_surge):
            return False
        if self.surge_awaits_controllers:
            return False
        if self.is_released:
            return surge_checks.must_undo(self.ctx, self.pod)
        # With its marks, the pod would not surge again once the PDB allows that.
        is_forbidden = surge_eligibility.find_forbidding_pdb(self.view, self.pod) is not None
        return is_forbidden and not (self.surge_failure or self.surge_awaits_rollout)

    @cached_property
    def surge_failure(self) -> str | None:
        """Why its surge has failed or cannot start, if that is so."""
        if not self.should_surge or self.surge_awaits_controllers:
            return None
        return surge_checks.find_failure(self.ctx, self.pod)

    @property
    def surge_has_failed(self) -> bool:
        """It should surge, but its successor is refused, or is not ready after the surge's timeout.

        That is ten minutes, or twenty while the new pod runs without an error. An invalid
        annotation counts too, and so does a rollout of its Deployment: after ten minutes during a
        drain, and at once before one.
        """
        return self.surge_failure is not None and not self.surge_awaits_halt

    @property
    def surge_awaits_halt(self) -> bool:
        """Its surge has failed in a canary, whose new pod must stay until the halt is recorded."""
        return self.surge_failure is not None and self.has_drain_begun and self.may_halt_rollout

    @property
    def surge_awaits_rollout(self) -> bool:
        """It is not released, and its Deployment is rolling out."""
        return not self.is_released and deployments.is_rolling_out(self.view, self.pod)

    @property
    def surge_awaits_pdb(self) -> bool:
        """Its PDB forbids every eviction, or would allow none even with one more ready pod."""
        if self.is_released:
            return surge_eligibility.find_forbidding_pdb(self.view, self.pod) is not None
        return surge_start.awaits_pdb(self.view, self.pod)

    @property
    def surge_awaits_quota(self) -> bool:
        """It is not released, and its new pod could take the quota that an evicted one frees."""
        view, pod = self.view, self.pod
        waiting = full_quotas.find_awaiting_own_pod(view, pod.namespace, self.ctx.moment)
        return waiting is not None and not self.is_released

    @property
    def surge_awaits_spread_mark(self) -> bool:
        """Its successor is ready, but skews a spread and must be marked for a second surge."""
        if not (self.is_released and self.is_replaced):
            return False
        return second_surge.find_unmarked(self.view, self.pod, self.ctx.moment) is not None

    @property
    def surge_awaits_scale_up(self) -> bool:
        """Its successor is ready, but the floor is not met, and more pods are starting."""
        check = self.floor if self.is_released and self.is_replaced else None
        if check is None or not surge_checks.awaits_scale_up(self.ctx, self.pod, check):
            return False
        return not (self.node_may_return and self.is_room_ruled_out)

    @property
    def surge_awaits_other_drain(self) -> bool:
        """Before a consolidation: a replica's node is being removed, and no saving is worth
        waiting for that.
        """
        if self.has_drain_begun or not self.ctx.drain.is_optional:
            return False
        return not self.will_wait_end and self.floor is not None and self.floor.has_removed_node

    @cached_property
    def is_replaced(self) -> bool:
        """The released pod's successor is available, and its load balancers have had their time."""
        return self.ctx.successors.assess(self.pod) is SuccessorState.READY

    @cached_property
    def _turn(self) -> optional_surge.Turn:
        is_safe = not self.successor_would_fail
        if (is_safe and not self.has_drain_begun) or self.should_surge or self.floor is None:
            return optional_surge.Turn.BY_FLOOR
        return optional_surge.get_turn(self.ctx, self.pod, self.floor, may_be_evicted=is_safe)

    @property
    def may_surge_instead(self) -> bool:
        """It need not surge, but would have to wait for its floor, its PDB or a failing sibling.

        Its Deployment's ``maxSurge`` has room, and none of its surges has been undone.
        """
        return self._turn is optional_surge.Turn.SURGE

    @property
    def awaits_released_siblings(self) -> bool:
        """It neither needs to surge nor can, and waits for the replicas that surge for speed."""
        return self._turn is optional_surge.Turn.AFTER_RELEASED

    @cached_property
    def is_spare_during_surge(self) -> bool:
        """It surges only for speed, and its floor and its PDB can now spare it."""
        if not optional_surge.may_go_early(self.ctx, self.pod) or self.floor is None:
            return False
        return optional_surge.is_spare(self.ctx, self.pod, self.floor)

    # Moves that would achieve nothing

    @property
    def shares_volume_under_pdb(self) -> bool:
        """All replicas share a ReadWriteOnce volume, and their PDB lets only some of them go.

        This does not hold the eviction of another client, or one from a deleted or broken node.
        """
        return futile_moves.find_shared_claim(self.ctx, self.pod) is not None

    @property
    def awaits_update_step(self) -> bool:
        """Its Deployment is rolling out, and a pod has become available within five seconds."""
        return futile_moves.awaits_update_step(self.ctx, self.pod)

    @cached_property
    def awaited_surges(self) -> tuple[Pod, ...]:
        """The pods for which ``awaits_other_surges`` waits."""
        return futile_moves.list_awaited_surges(self.ctx, self.pod)

    @property
    def awaits_other_surges(self) -> bool:
        """The failure of another pod's surge would still cancel this drain of unmoor's own.

        That surge has failed in an earlier drain, or this is a single replica that cannot surge.
        """
        return bool(self.awaited_surges)

    @property
    def awaits_quota(self) -> bool:
        """It does not surge, and a surge in its namespace has yet to get its new pod created.

        That pod could take the quota which this one frees. Other clients' evictions do not wait.
        """
        return futile_moves.find_uncreated_surge(self.ctx, self.pod) is not None

    @property
    def awaits_turn_to_go_down(self) -> bool:
        """A quota rules out its surge, and another single replica of its namespace is moving."""
        return futile_moves.find_pod_going_down(self.ctx, self.pod) is not None
