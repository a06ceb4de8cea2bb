"""ControllerRevision history for StatefulSets and DaemonSets.

A pod is labelled with the revision it was created from. While an owner has only one revision, all
its pods count as current, so a cluster loaded without revisions keeps its pods. Old revisions are
never pruned (the real controllers keep ten).
"""

from collections.abc import Iterable
from typing import Any

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import JSON, Object, without_nulls
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ControllerRevision
from unmoor.model.kinds import REVISIONS, STATEFUL_SETS, Resource, object_ref
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.pod_control import controller_reference, hash_template

REVISION_HASH_LABEL = "controller-revision-hash"


class RevisionStatus(msgspec.Struct, frozen=True):
    """The revision label for new pods, and whether older revisions exist."""

    update_revision: str
    has_older: bool

    def is_outdated(self, pod: Pod) -> bool:
        return (
            self.has_older
            and pod.metadata.labels.get(REVISION_HASH_LABEL, "") != self.update_revision
        )


class RevisionHistory:
    """The revisions of all owners of one kind."""

    def __init__(self, ctx: ControllerContext, resource: Resource[Any]) -> None:
        """Index the cached revisions and follow changes."""
        self._ctx = ctx
        self._resource = resource
        self._names: dict[str, tuple[int, str]] = {}
        self._by_owner: dict[str, dict[str, ControllerRevision]] = {}
        for revision in ctx.store.sorted(REVISIONS):
            self._index(REVISIONS.kind, None, revision)
        ctx.store.subscribe(self._index)

    def _index(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind != REVISIONS.kind:
            return
        if old is not None and (owner := old.metadata.controller):
            self._by_owner[owner.uid].pop(old.name, None)
        if new is not None and (owner := new.metadata.controller):
            self._by_owner.setdefault(owner.uid, {})[new.name] = new

    async def sync_revision(self, owner: Object, template: JSON) -> RevisionStatus:
        """Make the template the owner's latest revision, by creating a revision or renumbering an
        old one.
        """
        existing = dict(self._by_owner.get(owner.uid, {}))
        name = await self._revision_name(owner, template, existing.values())
        number = max((revision.revision for revision in existing.values()), default=0)
        current = existing.pop(name, None)
        if current is None:
            body = self._build_revision(owner, name, template, number + 1)
            await self._ctx.create(REVISIONS.ref(name, owner.namespace), body)
        elif current.revision < number:
            await self._ctx.patch(current, {"revision": number + 1})
        return RevisionStatus(self._label_value(owner, name), has_older=bool(existing))

    async def _revision_name(
        self, owner: Object, template: JSON, existing: Iterable[ControllerRevision]
    ) -> str:
        """Return the template's revision name, reusing one that another controller chose."""
        cached = self._names.get(owner.uid)
        if cached is not None and cached[0] == owner.metadata.generation:
            return cached[1]
        name = f"{owner.name}-{hash_template(template)}"
        by_name = {revision.name: revision for revision in existing}
        if name not in by_name:
            for other in sorted(by_name):
                body = await self._ctx.api.get(object_ref(by_name[other]))
                if _extract_template(body) == without_nulls(template):
                    name = other
        self._names[owner.uid] = (owner.metadata.generation, name)
        return name

    def _label_value(self, owner: Object, name: str) -> str:
        """Return the value of the revision label: the full revision name for a StatefulSet, and
        only its hash for a DaemonSet.
        """
        return name if self._resource is STATEFUL_SETS else name.removeprefix(f"{owner.name}-")

    def _build_revision(self, owner: Object, name: str, template: JSON, number: int) -> JSON:
        labels = (template.get("metadata") or {}).get("labels") or {}
        copied = {k: v for k, v in owner.metadata.annotations.items() if k != names.LAST_APPLIED}
        return {
            "apiVersion": REVISIONS.api_version,
            "kind": REVISIONS.kind,
            "metadata": {
                "name": name,
                "namespace": owner.namespace,
                "labels": {**labels, REVISION_HASH_LABEL: self._label_value(owner, name)},
                "annotations": copied,
                "ownerReferences": [controller_reference(self._resource, owner)],
            },
            "data": _revision_data(template),
            "revision": number,
        }


def _revision_data(template: JSON) -> JSON:
    """Build the patch that restores the template. kubectl compares it as text, so sort it."""
    patch = {"spec": {"template": {**template, "$patch": "replace"}}}
    data: JSON = msgspec.json.decode(msgspec.json.encode(patch, order="sorted"))
    return data


def _extract_template(body: JSON) -> JSON:
    template = ((body.get("data") or {}).get("spec") or {}).get("template") or {}
    stripped: JSON = without_nulls({k: v for k, v in template.items() if k != "$patch"})
    return stripped
