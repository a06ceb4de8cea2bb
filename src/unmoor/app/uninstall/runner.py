"""Reads the cluster and sends the patches of an uninstall.

It deletes only unmoor's Leases and the configurations of its eviction webhook, and evicts only the
old pods of surges that are replaced.
"""

from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from typing import Any

import msgspec

from unmoor.app import karpenter
from unmoor.app.handover import disown_budgets
from unmoor.app.surge_undo import SurgeUndoer
from unmoor.app.uninstall import configuration
from unmoor.app.uninstall.findings import Finding, Leftovers
from unmoor.app.webhook.registration import find_webhook
from unmoor.drain.surges.surge_undo import UndoAction
from unmoor.errors import Failure
from unmoor.model import handover, kinds, names
from unmoor.model.cluster import Lease
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import Resource
from unmoor.policy.modes.karpenter_lease import judge_leases
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import ALL, Api, ApiError, Clock, DeleteOptions, Query

ORDER: tuple[Resource[Any], ...] = (
    kinds.NODES,
    kinds.MACHINES,
    kinds.NODE_CLAIMS,
    kinds.NODE_CLASSES,
    kinds.DISRUPTIONS,
    kinds.PROVISIONERS,
    kinds.NODE_POOLS,
)
"""Nodes lose their owners before those lose their finalizers, and Karpenter resumes last."""
MAX_ATTEMPTS = 5
PAGE_SIZE = 500
LEASE_WATCH_S = 2 * LeaseTimes().retry_s
"""Within this time a leader renews its Lease, and a standby takes a released one."""


class UninstallEntry(msgspec.Struct, frozen=True):
    """The changes to one object, and what stays for the user to handle."""

    object: str
    changes: tuple[str, ...]
    stays: tuple[str, ...]


def _describe(resource: Resource[Any], body: JSON) -> str:
    meta = body["metadata"]
    scope = f" -n {meta['namespace']}" if resource.is_namespaced else ""
    return f"{resource.kind.lower()}/{meta['name']}{scope}"


class Uninstaller:
    """Previews or performs an uninstall. Its methods raise Failure and the API port's errors."""

    def __init__(self, api: Api, clock: Clock, progress: Callable[[str], None]) -> None:
        self.notes: list[str] = []
        self._api, self._clock, self._progress = api, clock, progress
        self._leases: list[Lease] = []
        """The Leases as ``find_controller`` first read them."""
        self._unserved: set[str] = set()
        """The kinds whose CRD is not installed."""

    async def find_controller(self, *, watches: bool) -> str:
        """Describe the controller that holds a Lease in any namespace, or return "".

        ``watches`` also waits for a change of the Leases, which does not depend on our clock.
        """
        leases, now = await self._list_leases(), self._clock.now().wall
        self._leases = leases
        held = [lease for lease in leases if judge_leases([lease], now).state == "alive"]
        if leases and watches and not held:
            self._progress("checking that no controller renews its Lease")
            await self._clock.sleep(LEASE_WATCH_S)
            changed = (lease for lease in await self._list_leases() if lease not in leases)
            held = [lease for lease in changed if lease.spec.holder_identity]
        if not held:
            return ""
        return (
            f"Lease {held[0].namespace}/{held[0].name} is held by {held[0].spec.holder_identity}: "
            "stop the controller first, with `helm uninstall` or by deleting its Deployment; "
            "if it was killed, try again when the Lease has expired"
        )

    async def list_pools(self) -> list[JSON]:
        return await self._list(kinds.NODE_POOLS)

    async def run(self, *, dry_run: bool, keeps_finalizers: bool) -> AsyncIterator[UninstallEntry]:
        """Yield an entry for each object that has leftovers, once it is changed."""
        status = await karpenter.read_status(self._api, self._clock)
        if status.state == "alive":
            self.notes.append(f"{status.message}, so all finalizers and owner references stay")
        leftovers = await self._read(keeps_finalizers=keeps_finalizers or status.state == "alive")
        if kinds.DISRUPTIONS.kind not in self._unserved:
            kept = pluralize(len(leftovers.objects[kinds.DISRUPTIONS.kind]), "Disruption")
            self.notes.append(
                f"the Disruption CRD and {kept} remain, for `unmoor history`; remove them with "
                f"`kubectl delete crd {kinds.DISRUPTIONS.plural}.{kinds.DISRUPTIONS.group}`"
            )
        async for entry in self._remove_webhooks(dry_run=dry_run):
            yield entry
        async for entry in self._undo_surges(dry_run=dry_run):
            yield entry
        for resource in ORDER:
            bodies = leftovers.objects[resource.kind]
            for count, body in enumerate(bodies, start=1):
                self._progress(f"{resource.plural}: {count:,} of {len(bodies):,}")
                subject = _describe(resource, body)
                if dry_run:
                    finding = leftovers.examine(resource.kind, body, self._clock.now().wall)
                else:
                    finding = await self._clean(leftovers, resource, body)
                marks = configuration.describe_keys(resource.kind, body, subject, finding.patch)
                if (stays := (*finding.stays, *marks)) or finding.changes:
                    yield UninstallEntry(subject, finding.changes, stays)
        async for entry in self._remove_leases(dry_run=dry_run):
            yield entry

    async def list_configuration(self, settings_name: str) -> AsyncIterator[UninstallEntry]:
        """Yield the objects that are never changed, but would affect a later installation."""
        for resource in configuration.RESOURCES:
            for body in await self._try_list(resource):
                subject = _describe(resource, body)
                if stays := tuple(configuration.describe_keys(resource.kind, body, subject)):
                    yield UninstallEntry(subject, (), stays)
        # Nothing else needs --namespace, so it is often left out.
        query = Query(fields=f"metadata.name={settings_name}")
        for body in await self._try_list(kinds.CONFIG_MAPS, query):
            subject = _describe(kinds.CONFIG_MAPS, body)
            if stays := tuple(configuration.describe_settings(body, subject)):
                yield UninstallEntry(subject, (), stays)

    async def _try_list(self, resource: Resource[Any], query: Query = ALL) -> list[JSON]:
        try:
            return await self._list(resource, query)
        except ApiError as error:
            if error.code != HTTPStatus.FORBIDDEN:
                raise
            self.notes.append(f"{resource.plural} are forbidden, so their marks are not listed")
            return []

    async def _remove_leases(self, *, dry_run: bool) -> AsyncIterator[UninstallEntry]:
        for lease in self._leases:
            ref = kinds.LEASES.ref(lease.name, lease.namespace, lease.uid)
            finding = await self._delete(ref, lease.metadata.resource_version, dry_run=dry_run)
            if finding.changes or finding.stays:
                subject = f"lease/{lease.name} -n {lease.namespace}"
                yield UninstallEntry(subject, finding.changes, finding.stays)

    async def _remove_webhooks(self, *, dry_run: bool) -> AsyncIterator[UninstallEntry]:
        """They go first, since the API server would wait for them in the evictions that follow."""
        resource = kinds.VALIDATING_WEBHOOKS
        try:
            configurations = await self._list(resource)
        except ApiError as error:
            if error.code != HTTPStatus.FORBIDDEN:
                raise
            self.notes.append(f"an eviction webhook may remain, as {resource.plural} are forbidden")
            return
        for body in filter(find_webhook, configurations):
            meta = body["metadata"]
            ref = resource.ref(meta["name"], uid=meta["uid"])
            finding = await self._delete(ref, meta["resourceVersion"], dry_run=dry_run)
            if finding.changes or finding.stays:
                yield UninstallEntry(_describe(resource, body), finding.changes, finding.stays)

    async def _undo_surges(self, *, dry_run: bool) -> AsyncIterator[UninstallEntry]:
        undoer = SurgeUndoer(self._api, self._clock, dry_run=dry_run)
        async for (namespace, name), action, cause in undoer.run():
            subject = f"pod/{name} -n {namespace}"
            if action is UndoAction.KEEP:
                yield UninstallEntry(subject, (), (f"has a surge that is not undone: {cause}",))
            elif action is UndoAction.EVICT:
                yield UninstallEntry(subject, (f"evict to end its surge: {cause}",), ())
            else:
                yield UninstallEntry(subject, ("return to its ReplicaSet",), ())

    async def _delete(self, ref: Ref, version: str, *, dry_run: bool) -> Finding:
        """Delete an object, unless a controller has changed it since it was read."""
        try:
            if not dry_run:
                await self._api.delete(ref, DeleteOptions(uid=ref.uid, resource_version=version))
        except ApiError as error:
            if error.is_not_found(ref):
                return Finding()
            is_taken = error.code == HTTPStatus.CONFLICT
            remedy = "stop the controller that has started" if is_taken else "delete it yourself"
            return Finding(stays=(f"is not deleted ({error.message}): {remedy}",))
        return Finding(changes=("delete",))

    async def _clean(self, leftovers: Leftovers, resource: Resource[Any], body: JSON) -> Finding:
        """Patch the object as it was read. If it has changed since, read it and decide again."""
        ref = resource.ref(body["metadata"]["name"], body["metadata"].get("namespace", ""))
        subresource = "status" if resource is kinds.DISRUPTIONS else ""
        subject = _describe(resource, body)
        try:
            for _ in range(MAX_ATTEMPTS):
                finding = leftovers.examine(resource.kind, body, self._clock.now().wall)
                if finding.patch is None:
                    return finding
                version = {"resourceVersion": body["metadata"]["resourceVersion"]}
                patch = finding.patch | {"metadata": finding.patch.get("metadata", {}) | version}
                try:
                    await self._api.patch(ref, patch, subresource=subresource)
                except ApiError as error:
                    if error.code != HTTPStatus.CONFLICT:
                        raise
                    current = await self._api.get(ref)
                    body.clear()
                    body.update(current)
                else:
                    is_pool = resource is kinds.NODE_POOLS
                    if is_pool and (warning := await disown_budgets(self._api, ref.name)):
                        return Finding(finding.patch, finding.changes, (*finding.stays, warning))
                    return finding
        except ApiError as error:
            if error.is_not_found(ref):
                return Finding()
            raise Failure(
                f"cannot patch {subject} ({error.message}): fix that, then run this command again"
            ) from None
        raise Failure(f"{subject} changed during each of {MAX_ATTEMPTS} attempts: try again")

    async def _read(self, *, keeps_finalizers: bool) -> Leftovers:
        objects = {resource.kind: await self._list(resource) for resource in ORDER}
        leftovers = Leftovers(objects, keeps_finalizers=keeps_finalizers)
        for claim in leftovers.claims:
            is_replacement = names.REPLACEMENT_FOR in handover.get_annotations(claim)
            if not is_replacement:
                continue
            for node in leftovers.get_nodes(claim):
                name = node["metadata"]["name"]
                page = await self._api.list(kinds.PODS, Query(fields=f"spec.nodeName={name}"))
                idle = (pod.is_daemon_or_static or pod.is_terminal for pod in page.items)
                if page.undecodable or not all(idle):
                    leftovers.used_nodes.add(name)
        return leftovers

    async def _list(self, resource: Resource[Any], query: Query = ALL) -> list[JSON]:
        items: list[JSON] = []
        self._progress(f"reading {resource.plural}: 0")
        try:
            async for page in list_pages(self._api, resource.raw(), query, limit=PAGE_SIZE):
                items += page.items
                if page.next:
                    self._progress(f"reading {resource.plural}: {len(items):,}")
        except ApiError as error:
            if error.code == HTTPStatus.NOT_FOUND and resource.group:
                self._unserved.add(resource.kind)
                return []
            if error.code == HTTPStatus.FORBIDDEN and resource is kinds.PROVISIONERS:
                return []  # They have at most a harmless annotation, so no role needs them.
            raise
        return sorted(items, key=lambda body: body["metadata"]["name"])

    async def _list_leases(self) -> list[Lease]:
        leases: list[Lease] = []
        for name in names.OWN_LEASES:
            page = await self._api.list(kinds.LEASES, Query(fields=f"metadata.name={name}"))
            leases += page.items
        # Without the webhook, rescue mode leaves nothing that an uninstall removes.
        return [
            lease
            for lease in leases
            if lease.name != names.RESCUE_LEASE
            or names.WEBHOOK_STATUS in lease.metadata.annotations
        ]
