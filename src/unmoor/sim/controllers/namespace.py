"""The namespace controller: empties a terminating namespace, then finalizes it.

Everything in it is deleted, honouring grace periods and finalizers. The ``kubernetes`` finalizer is
removed once nothing is left. Namespace conditions are not written.
"""

from collections.abc import Callable, Iterable
from typing import Any, ClassVar

from unmoor.model.core.meta import Ref
from unmoor.model.kinds import KINDS, NAMESPACES, OPTIONAL_KINDS, Resource
from unmoor.model.moment import Moment
from unmoor.runtime.ports import ApiError, DeleteOptions, Query
from unmoor.sim.controller import NOT_FOUND, ControllerContext, Key, SimController

POLL_INTERVAL_S = 1.0
"""How often to check whether the deleted content is gone."""
KUBERNETES_FINALIZER = "kubernetes"


def default_resources() -> Iterable[Resource[Any]]:
    """Return the resources to delete when the caller provides no discovery."""
    return [resource for kind, resource in KINDS.items() if kind not in OPTIONAL_KINDS]


class NamespaceController(SimController):
    """Empties namespaces that are being deleted."""

    kinds: ClassVar[tuple[str, ...]] = (NAMESPACES.kind,)

    def __init__(
        self,
        ctx: ControllerContext,
        served: Callable[[], Iterable[Resource[Any]]] = default_resources,
    ) -> None:
        """``served`` returns the resources that the server currently serves."""
        super().__init__(ctx)
        self._served = served

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:  # noqa: ARG002
        if new is not None and new.metadata.deletion_timestamp is not None:
            self.enqueue(new.key)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        namespace = self.store.get(NAMESPACES, key[1])
        if namespace is None or namespace.metadata.deletion_timestamp is None:
            return None
        if await self._delete_content(key[1]):
            return moment.mono + POLL_INTERVAL_S
        await self._finalize(key[1])
        return None

    async def _delete_content(self, namespace: str) -> bool:
        """Delete every object that is not yet terminating; return whether any exists."""
        has_content = False
        for resource in [served.raw() for served in self._served() if served.is_namespaced]:
            page = await self.api.list(resource, Query(namespace=namespace))
            for obj in page.items:
                has_content = True
                meta = obj["metadata"]
                if "deletionTimestamp" not in meta:
                    ref = resource.ref(meta["name"], namespace, meta["uid"])
                    await self._delete(ref)
        return has_content

    async def _delete(self, ref: Ref) -> None:
        options = DeleteOptions(uid=ref.uid, propagation="Background")
        try:
            await self.api.delete(ref, options)
        except ApiError as error:
            if error.code != NOT_FOUND:
                raise

    async def _finalize(self, name: str) -> None:
        ref = NAMESPACES.ref(name)
        try:
            latest = await self.api.get(ref)
            spec = latest.get("spec") or {}
            if KUBERNETES_FINALIZER not in (spec.get("finalizers") or ()):
                return
            finalizers = [f for f in spec.get("finalizers") or () if f != KUBERNETES_FINALIZER]
            body = {**latest, "spec": {**spec, "finalizers": finalizers}}
            await self.api.replace(ref, body, subresource="finalize")
        except ApiError as error:
            if error.code != NOT_FOUND:
                raise
