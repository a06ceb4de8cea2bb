"""The invariant that an adoption keeps no node that Karpenter would replace, unless it says so.

After the run has converged, every pool is adopted and then edited, so that its nodes drift. Each
drifted or expired node must go by its deadline, unless ``adopt`` named it in an unsafe difference.
``adopt`` describes the cluster as it is, and pods move, so it runs again when no more nodes go.

Karpenter keeps some drifted nodes too. To tell which, the pools are released again, and a node that
the model of Karpenter then removes is a violation.
"""

from collections.abc import Collection

from tests.invariants import holds
from tests.invariants.ground_truth import (
    created_at,
    get_annotations,
    has_condition,
    is_deleting,
    name_of,
)
from tests.swarm.beside import commands
from tests.swarm.chaos import ChaosRunner
from tests.swarm.user_actions import UserClient
from tests.swarm.work import MAX_WAIT_SETTING
from unmoor.model import duration, kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON

INVARIANT = "an-adopted-node-goes-or-was-named"
MAX_WAIT_S = 600
"""The value of ``unmoor.maxWait``. No ``terminationGracePeriod`` of a scenario is longer."""
TURN_S = 2400.0
"""How long the next node may take to go. Windows and scheduled budgets close for half an hour."""
DETECTION_S = 60.0
POLL_S = 10.0


class AdoptionCheck:
    """Leaves all pools released. A named node and one that Karpenter keeps count as excused."""

    def __init__(self, user: UserClient, chaos: ChaosRunner) -> None:
        self._user, self._holds = user, chaos.holds
        self._checker, self._truth = chaos.checker, chaos.checker.truth

    async def run(self) -> None:
        user, tolerances = self._user, self._checker.tolerances
        tolerances.max_wait_s = min(tolerances.max_wait_s, MAX_WAIT_S)
        tolerances.is_max_wait_set = True
        setting = {MAX_WAIT_SETTING: f"{tolerances.max_wait_s:.0f}s"}
        await user.api.patch(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE), {"data": setting})
        pools = [name_of(pool) for pool in self._truth.all("NodePool") if not is_deleting(pool)]
        named = set(await commands.adopt(user, pools))
        for name in pools:
            await user.patch_pool(name, {"annotations": {"example.org/edition": "adopted"}})
        await user.clock.sleep(DETECTION_S)
        due = self._list_due()
        await self._await_deadline(pools, named)
        kept, late = self._list_due(), self._list_due(named)
        self._truth.tally.count(INVARIANT, len({*due, *kept}), excused=len(kept))
        await commands.release(user.api, pools)
        await self._await_removal(late, TURN_S)
        for name in filter(self._is_removed, late):
            message = (
                f"node {name} outlasted its deadline in an adopted pool, adopt did not name it, "
                "and Karpenter removed it after the release"
            )
            self._checker.report(INVARIANT, message, kinds.NODES.ref(name))

    async def _await_deadline(self, pools: list[str], named: set[str]) -> None:
        """Wait while nodes keep going, or while a hold lasts that only time ends."""
        end_s = self._truth.time_s() + holds.MAX_HOLD_S
        while (due := self._list_due(named)) and self._truth.time_s() < end_s:
            if await self._await_removal(due, MAX_WAIT_S):
                continue
            named.update(await commands.adopt(self._user, pools))
            has_progress = await self._await_removal(self._list_due(named), TURN_S)
            if self._checker.violations or not (has_progress or self._holds.find_without_cause()):
                return

    async def _await_removal(self, nodes: Collection[str], limit_s: float) -> bool:
        end_s = self._truth.time_s() + limit_s
        while nodes and self._truth.time_s() < end_s and not self._checker.violations:
            await self._user.clock.sleep(POLL_S)
            if any(map(self._is_removed, nodes)):
                return True
        return False

    def _is_removed(self, name: str) -> bool:
        node = self._truth.get("Node", name)
        return node is None or is_deleting(node)

    def _list_due(self, named: Collection[str] = ()) -> list[str]:
        """Return the drifted and expired nodes, except those that are named, protected or kept for
        a local volume.
        """
        truth = self._truth
        return [
            name_of(node)
            for node in truth.all("Node")
            if truth.is_managed_node(node) and not is_deleting(node) and name_of(node) not in named
            if names.DO_NOT_DISRUPT not in get_annotations(node)
            if not self._checker.history.is_kept_by_volume(node)
            if any(map(self._is_due, truth.node_claims_for(node["spec"]["providerID"])))
        ]

    def _is_due(self, claim: JSON) -> bool:
        lifetime, age = claim["spec"]["expireAfter"], self._truth.now() - created_at(claim)
        is_expired = lifetime != "Never" and age.total_seconds() > duration.parse(lifetime)
        return is_expired or has_condition(claim, "Drifted")
