"""Finds the evidence that clears a pool's template of a pod's failure.

| evidence | clears the failure of |
|---|---|
| The workload's new pods fail on the old template too. | any pod |
| The workload has standbys, which were not ready on the old template either. | any pod |
| Other pods work on the template, so this one may wait for its predecessor. | a surging pod |
| A user has resumed the rollout after such a pod of the workload halted it. | a surging pod |
"""

from collections.abc import Iterator, Sequence
from functools import cached_property

from unmoor.drain.recovery import old_template
from unmoor.drain.workloads import workload_health
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.unready import is_on_current_template


class TemplateEvidence:
    """The evidence on one pool's template. ``commands`` have recorded it, newest first."""

    def __init__(
        self, view: View, pool: NodePool, commands: Sequence[Disruption], moment: Moment
    ) -> None:
        self._view = view
        self._pool = pool
        self._commands = commands
        self._moment = moment
        self._causes: dict[tuple[str, bool], str] = {}

    def explain(self, owner_uid: str, *, is_surge: bool) -> str:
        """Say why a failed pod of this owner does not count against the template, or return ""."""
        key = owner_uid, is_surge
        if key not in self._causes:
            self._causes[key] = next(self._list_causes(owner_uid, is_surge=is_surge), "")
        return self._causes[key]

    def _list_causes(self, owner_uid: str, *, is_surge: bool) -> Iterator[str]:
        if failed := self._find_failure_on_old_nodes(owner_uid):
            yield f"pod {'/'.join(failed.key)} fails on the old node {failed.node_name} too"
        if self.has_standbys(owner_uid):
            yield "its standbys are not ready on old nodes either"
        if is_surge and self._working_pods:
            yield "other pods work on the template"
        if is_surge and self.is_overruled(owner_uid):
            yield "the rollout was resumed after the same failure"

    def _find_failure_on_old_nodes(self, owner_uid: str) -> Pod | None:
        view, pool = self._view, self._pool.name
        since = old_template.get_first_drift_time(view, pool)
        since = min([since, *(command.created_at for command in self._commands)])
        old = [
            pod
            for pod in workload_health.list_replicas(view, owner_uid)
            if old_template.is_on_older_node(view, pod, since)
            if not is_on_current_template(view, pod, pool)
        ]
        return old_template.find_failed_start(view, old, self._moment)

    def has_standbys(self, owner_uid: str) -> bool:
        """Commands record this, because they move the standbys that show it to new nodes."""
        view = self._view
        moved = (owner for command in self._commands for owner in command.moved)
        if any(owner.uid == owner_uid and owner.has_standbys for owner in moved):
            return bool(old_template.list_standbys(view, owner_uid))
        return old_template.has_standbys(view, owner_uid, self._moment)

    def has_cleared_surge(self, owner_uid: str) -> bool:
        """Return whether a surge of this owner has failed on a template on which others work."""
        failed = self._view.failures(FailureCause.WORKLOAD_SURGE, owner_uid)
        return any(command in self._commands for command in failed) and self.has_baked_pod()

    def is_overruled(self, owner_uid: str) -> bool:
        """Return whether a user has resumed the rollout after a surge of this owner halted it."""
        resumed = self._pool.metadata.annotations.get(names.RESUME_ROLLOUT)
        order = [command.name for command in self._commands]
        before = self._commands[order.index(resumed) :] if resumed in order else ()
        results = filter(None, (command.status.health.get(self._pool.name) for command in before))
        return any(h.is_failure and h.surged and h.owner == owner_uid for h in results)

    @cached_property
    def _working_pods(self) -> list[Pod]:
        view = self._view
        claims = (c for c in view.present_node_claims(self._pool.name) if not c.has(CLAIM_DRIFTED))
        nodes = (node for claim in claims for node in view.nodes_by_provider_id(claim.provider_id))
        pods = (pod for node in nodes for pod in view.pods_on(node.name))
        return [
            pod
            for pod in pods
            if not pod.is_daemon_or_static and workload_health.is_reliable(view, pod, self._moment)
        ]

    def has_baked_pod(self) -> bool:
        """Return whether a pod has been ready on the template for as long as a canary's must."""
        bake_s = self._view.settings.drift_bake_time_s
        return any(self._moment.since_s(p.ready_changed_at) >= bake_s for p in self._working_pods)
