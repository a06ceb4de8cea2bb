"""Finds the halts and pauses that stop applying when a NodePool goes back to Karpenter.

A release is the way out in an incident, and needs permissions only on NodePools. So every read
here has a time limit, and one that fails gives a warning instead of an error.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus

from unmoor.analysis.diagnosis.failure import find_failure
from unmoor.app.rollout import select_pools
from unmoor.errors import Failure
from unmoor.model import handover, names
from unmoor.model.core.meta import JSON
from unmoor.model.formatting import format_names
from unmoor.model.kinds import CONFIG_MAPS, DISRUPTIONS, NODES, PODS
from unmoor.model.state import pause
from unmoor.runtime.ports import Api, ApiError, Clock, PortError, Query
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

LIST_TIMEOUT_S = 5.0
CLUSTER_TIMEOUT_S = 60.0
"""The limit for reading the whole cluster, which only a rollout that may have failed needs."""
_PAUSE_REMEDY = "Karpenter ignores a pause. To keep the nodes, add a budget of 0 without reasons"


class ReleaseCheck:
    """``holds`` has a warning for each halt and pause, and ``unchecked`` for each failed read."""

    def __init__(self, api: Api, clock: Clock, inventory: Inventory) -> None:
        """The empty ``inventory`` names the settings, and receives the cluster if that is read."""
        self.holds: list[str] = []
        self.unchecked: list[str] = []
        self._api, self._clock, self._inventory = api, clock, inventory

    async def run(self, pools: Sequence[JSON]) -> None:
        adopted = {p["metadata"]["name"]: p for p in pools if handover.is_adopted(p)}
        if not adopted:
            return
        for subject, check in (
            ("a rollout is halted", self._check_rollouts),
            ("the cluster is paused", self._check_settings),
            ("a node is paused", self._check_nodes),
        ):
            try:
                await check([*adopted])
            except (Failure, PortError, TimeoutError) as error:
                # Without the Disruption CRD, no rollout has run.
                if not (isinstance(error, ApiError) and error.code == HTTPStatus.NOT_FOUND):
                    cause = str(error) or "the API server took too long"
                    self.unchecked.append(f"could not check whether {subject}: {cause}")
        for name, pool in adopted.items():
            self._add_pause(
                f"nodepool/{name}", handover.get_annotations(pool).get(names.PAUSED, "")
            )

    def _add_pause(self, subject: str, value: str) -> None:
        if paused := pause.get_active(value, self._clock.now()):
            self.holds.append(f"{subject} is {paused}. {_PAUSE_REMEDY}")

    async def _check_rollouts(self, pool_names: Sequence[str]) -> None:
        async with asyncio.timeout(LIST_TIMEOUT_S):
            commands = (await self._api.list(DISRUPTIONS)).items
        results = (
            command.status.health.get(name)
            for command in commands
            for name in pool_names
            if name in command.spec.revisions and not command.is_observed
        )
        if all(health and not health.is_failure for health in results):
            return
        async with asyncio.timeout(CLUSTER_TIMEOUT_S):
            await live.read_cluster(self._api, self._clock, self._inventory)
        snapshot = loader.assemble(self._inventory, PriceSource())
        for pool in select_pools(snapshot, pool_names):
            if failure := find_failure(snapshot.store, snapshot.moment, pool):
                self.holds.append(
                    f"the rollout of {pool.display_ref} is {failure.state}: {failure.cause}. "
                    "Karpenter does not stop for that, and replaces every drifted node. Revert "
                    "the template, or add a budget of 0 for Drifted"
                )
        if problem := self._inventory.list_errors.get(PODS.kind):
            raise Failure(f"cannot list pods ({problem})")

    async def _check_settings(self, _pool_names: Sequence[str]) -> None:
        namespace, name = self._inventory.settings_key
        fields = f"metadata.name={name}"
        async with asyncio.timeout(LIST_TIMEOUT_S):
            page = await self._api.list(CONFIG_MAPS, Query(namespace=namespace, fields=fields))
            if not page.items:  # Nothing else in a release needs --namespace, so scripts omit it.
                with suppress(ApiError):
                    page = await self._api.list(CONFIG_MAPS, Query(fields=fields))
        for config in page.items:
            self._add_pause("the cluster", config.data.get(pause.SETTING, ""))

    async def _check_nodes(self, pool_names: Sequence[str]) -> None:
        query = Query(labels=f"{names.NODE_POOL} in ({','.join(pool_names)})")
        async with asyncio.timeout(LIST_TIMEOUT_S):
            nodes = (await self._api.list(NODES, query)).items
        if paused := [n.name for n in nodes if pause.get_annotated_pause(n, self._clock.now())]:
            self.holds.append(
                f"a pause holds {format_names(paused)}, but Karpenter ignores it. To keep a node, "
                f"annotate it with {names.DO_NOT_DISRUPT}=true"
            )
