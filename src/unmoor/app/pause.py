"""Sets and removes pauses, for ``unmoor pause`` and ``unmoor resume``.

Both are used during incidents. So only the write itself can fail: a read that merely improves the
report has a timeout, and its failure becomes a warning.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, Literal, NamedTuple

import msgspec

from unmoor.app.handover import MAX_ATTEMPTS, require_pools
from unmoor.errors import Failure
from unmoor.model import gitops, handover, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.installation import choose_namespace
from unmoor.model.kinds import CONFIG_MAPS, LEASES, NODE_POOLS, PROVISIONERS, Resource
from unmoor.model.moment import MAX_TIME
from unmoor.model.state import pause
from unmoor.model.state.pause import Pause
from unmoor.policy.modes.karpenter_lease import judge_leases
from unmoor.runtime.leader_election import LEASE_NAME
from unmoor.runtime.ports import ALL, Api, ApiError, Clock, PortError, Query

CLUSTER = "cluster"
_CHART_LABEL = "app.kubernetes.io/name"
_HELM_RELEASE = "unmoor"
"""The name under which the guides install the chart, which has the settings ConfigMap too."""
READ_TIMEOUT_S = 20.0
EARLY_READ_TIMEOUT_S = 3.0
"""The limit for a read that comes before the write, and so delays the pause."""


class PauseRequest(NamedTuple):
    """``pause`` is None to resume. Without ``pool_names``, the request is for the cluster."""

    pause: Pause | None
    pool_names: Sequence[str]
    settings: Ref
    dry_run: bool = False
    force: bool = False


class PauseChange(msgspec.Struct, frozen=True, kw_only=True):
    """The result for a pool or the cluster. ``pause`` is in effect now, and ``previous`` was."""

    target: str
    object: str
    result: Literal["paused", "updated", "resumed", "unchanged"]
    pause: Pause | None
    previous: Pause | None


class Pauser:
    """Carries out one request. Its methods raise Failure and the API port's errors."""

    def __init__(self, api: Api, clock: Clock, request: PauseRequest) -> None:
        self.api, self.clock, self.request = api, clock, request
        self.warnings: list[str] = []
        self.pools: list[JSON] = []
        """The selected pools. For the cluster, they are read only by ``read_all_pools``."""
        self.pool_kind: Resource[Any] = NODE_POOLS
        self._controllers: list[str] | None = None
        """The namespaces in which a controller holds its Lease, or None if that is unknown."""

    async def try_list[T](
        self, resource: Resource[T], purpose: str, query: Query = ALL, *, is_early: bool = False
    ) -> Sequence[T] | None:
        """List a kind, or warn that ``purpose`` cannot be checked and return None."""
        try:
            async with asyncio.timeout(EARLY_READ_TIMEOUT_S if is_early else READ_TIMEOUT_S):
                return (await self.api.list(resource, query)).items
        except (PortError, TimeoutError) as error:
            if isinstance(error, ApiError) and error.code == HTTPStatus.NOT_FOUND:
                return ()
            cause = str(error) or "the request timed out"
            self.warnings.append(
                f"could not check {purpose}: cannot list {resource.plural} ({cause})"
            )
            return None

    async def change(self) -> AsyncIterator[PauseChange]:
        """Yield each change once it is made. An unknown pool prevents all of them."""
        if not self.request.pool_names:
            self._controllers = await self._find_holders(LEASE_NAME, is_early=True)
            await self._follow_controller()
            yield await self._change(self.request.settings, CLUSTER)
        else:
            self.pools = await self._select_pools()
            for pool in self.pools:
                ref = self.pool_kind.ref(pool["metadata"]["name"])
                yield await self._change(ref, f"{ref.kind.lower()}/{ref.name}")
            self._controllers = await self._find_holders(LEASE_NAME)
        await self._check_controller()

    async def _follow_controller(self) -> None:
        ref, running_in = self.request.settings, self._controllers
        if running_in == []:
            running_in = await self._find_holders(names.WEBHOOK_LEASE, is_early=True)
        settings = CONFIG_MAPS.ref(ref.name, choose_namespace(ref.namespace, running_in or ()))
        self.request = self.request._replace(settings=settings)

    async def read_all_pools(self) -> None:
        if not self.request.pool_names:
            self.pools = [*(await self.try_list(NODE_POOLS.raw(), "which pools are adopted") or ())]

    async def _select_pools(self) -> list[JSON]:
        for kind in (NODE_POOLS, PROVISIONERS):
            try:
                page = await self.api.list(kind.raw())
            except ApiError as error:
                if error.code == HTTPStatus.NOT_FOUND:
                    continue
                raise self._to_failure(f"cannot list {kind.plural}", kind.kind, error) from None
            self.pool_kind, pools = kind, {pool["metadata"]["name"]: pool for pool in page.items}
            require_pools(pools, self.request.pool_names)
            return [pools[name] for name in dict.fromkeys(self.request.pool_names)]
        raise Failure("the API server serves neither NodePools nor Provisioners: check --context")

    async def _change(self, ref: Ref, target: str) -> PauseChange:
        """Write the pause. If another one was written since the read, decide again."""
        for _ in range(MAX_ATTEMPTS):
            try:
                return await self._try_change(ref, target)
            except ApiError as error:
                if error.code != HTTPStatus.CONFLICT:
                    problem = f"cannot change {_describe(ref)}"
                    raise self._to_failure(problem, ref.kind, error) from None
        raise Failure(f"{_describe(ref)} changed during each of {MAX_ATTEMPTS} attempts: try again")

    async def _try_change(self, ref: Ref, target: str) -> PauseChange:
        wanted, is_cluster = self.request.pause, target == CLUSTER
        obj = await (self._read_settings() if is_cluster else self.api.get(ref))
        values = (obj.get("data") or {}) if is_cluster else handover.get_annotations(obj)
        key = pause.SETTING if is_cluster else names.PAUSED
        previous = pause.get_active(values.get(key, ""), self.clock.now())
        change = PauseChange(
            target=target,
            object=_describe(ref),
            result="unchanged",
            pause=previous,
            previous=previous,
        )
        value = wanted.format() if wanted else None
        if values.get(key) == value:
            return change
        if wanted and previous and _get_end(wanted) < _get_end(previous) and not self.request.force:
            self.warnings.append(
                f"{target} has a pause that lasts longer, and it stays: to shorten it, use --force"
            )
            return change
        if obj:
            await self._patch(ref, obj, key, value)
        else:
            await self._create_settings({key: value})
        if wanted is None:
            return msgspec.structs.replace(
                change, result="resumed" if previous else "unchanged", pause=None
            )
        result: Literal["updated", "paused"] = "updated" if previous else "paused"
        return msgspec.structs.replace(change, result=result, pause=wanted)

    async def _patch(self, ref: Ref, obj: JSON, key: str, value: str | None) -> None:
        metadata = obj["metadata"]
        body: JSON = {"metadata": {"resourceVersion": metadata["resourceVersion"]}}
        if ref.kind == CONFIG_MAPS.kind:
            body["data"] = {key: value}
        else:
            body["metadata"]["annotations"] = {key: value}
        await self.api.patch(ref, body, dry_run=self.request.dry_run)
        if tool := gitops.find_tool(metadata):
            risk = (
                f"the pause survives a sync unless its source sets {key} or the object is replaced"
                if value
                else f"if its source sets {key}, remove it there too, or the next sync pauses again"
            )
            self.warnings.append(f"{tool} manages {_describe(ref)}: {risk}")

    async def _read_settings(self) -> JSON:
        """Return the settings ConfigMap, or nothing if the controller runs without one."""
        ref = self.request.settings
        try:
            return await self.api.get(ref)
        except ApiError as error:
            if error.code != HTTPStatus.NOT_FOUND:
                raise
        missing = f"{_describe(ref)} does not exist"
        if self._controllers and ref.namespace not in self._controllers:
            other = self._controllers[0]
            raise Failure(f"{missing}, and the controller runs in {other}: use --namespace {other}")
        if other := await self._find_other_settings():
            raise Failure(f"{missing}, but the chart has {other}: use --settings-name {other}")
        if self.request.pause is None:
            self.warnings.append(
                f"{missing}: check --namespace and --settings-name. If it was deleted, a running "
                "controller keeps its last settings and their pause until you create it again"
            )
        return {}

    async def _find_other_settings(self) -> str:
        """Return the ConfigMap of a Helm release with unmoor in its name, or ""."""
        query = Query(namespace=self.request.settings.namespace, labels=_CHART_LABEL)
        found = await self.try_list(CONFIG_MAPS, "--settings-name", query, is_early=True)
        own = (c.name for c in found or () if "unmoor" in c.metadata.labels[_CHART_LABEL])
        return next(own, "")

    async def _create_settings(self, data: JSON) -> None:
        ref = self.request.settings
        for_helm = gitops.build_helm_metadata(_HELM_RELEASE, ref.namespace)
        body = {"metadata": {"name": ref.name, "namespace": ref.namespace} | for_helm, "data": data}
        await self.api.create(ref, body, dry_run=self.request.dry_run)
        self.warnings.append(
            f"{_describe(ref)} is missing, so the pause creates it: a controller with another "
            "--settings-name does not read it"
        )

    async def _find_holders(self, name: str, *, is_early: bool = False) -> list[str] | None:
        """Return the namespaces in which this Lease is held, or None if that is unknown."""
        query = Query(fields=f"metadata.name={name}")
        leases = await self.try_list(LEASES, "whether a controller runs", query, is_early=is_early)
        if leases is None:
            return None
        now = self.clock.now().wall
        held = (lease for lease in leases if judge_leases([lease], now).state == "alive")
        return sorted(lease.namespace for lease in held)

    async def _describe_effect_without_controller(self) -> str:
        if not self.request.pause:
            return "nothing is disrupted"
        observers = await self._find_holders(names.OBSERVER_LEASE)
        if observers and (self.request.pool_names or self.request.settings.namespace in observers):
            return "the pause only stops the observer's proposals"
        return "nothing reads the pause"

    async def _check_controller(self) -> None:
        if self._controllers is None:
            return
        has_webhook_mode = not self._controllers and await self._find_holders(names.WEBHOOK_LEASE)
        if has_webhook_mode:
            self.warnings.append(
                "the controller runs in webhook mode, which ignores pauses: it starts no drain, "
                "and goes on protecting those of other clients. To let a node's pods go, annotate "
                f"the node with {names.WEBHOOK}=false"
            )
        elif not self._controllers:
            effect = await self._describe_effect_without_controller()
            self.warnings.append(
                f"no controller holds the Lease {LEASE_NAME}, so {effect} until a controller "
                "starts; one with --no-leader-election cannot be detected"
            )
        elif (
            not self.request.pool_names and self.request.settings.namespace not in self._controllers
        ):
            other = self._controllers[0]
            raise Failure(
                f"no controller reads {_describe(self.request.settings)}, because it runs in "
                f"{other}: run this again with --namespace {other}"
            )

    def _to_failure(self, problem: str, kind: str, error: ApiError) -> Failure:
        needed = (
            "get and patch on the ConfigMap, or create if it is missing; or name the pools instead"
            if kind == CONFIG_MAPS.kind
            else f"get, list and patch on {kind.lower()}s.karpenter.sh"
        )
        remedies: dict[int, str] = {
            HTTPStatus.UNAUTHORIZED: ": check the user in the kubeconfig",
            HTTPStatus.FORBIDDEN: f": you need {needed}",
            HTTPStatus.NOT_FOUND: ": check --namespace and --context",
        }
        return Failure(f"{problem} ({error.message}){remedies.get(error.code, '')}")


def _describe(ref: Ref) -> str:
    return "/".join(filter(None, (ref.kind.lower(), ref.namespace, ref.name)))


def _get_end(found: Pause) -> datetime:
    return found.until or MAX_TIME
