"""A survey as plain JSON objects, for the embedded cluster (``app.loading``).

Must not: store anything.
"""

from __future__ import annotations

from typing import Any

import msgspec

from unmoor.app.manifests import Objects
from unmoor.app.simulated_instances import with_instances
from unmoor.app.survey.result import Survey
from unmoor.model import kinds
from unmoor.model.base import JSON, Object, without_nulls
from unmoor.model.kinds import Resource
from unmoor.model.moment import rfc3339
from unmoor.model.node_template import ID_FORMATS


def objects_of(survey: Survey) -> Objects:
    """Return the store's objects, edits included, and a simulated Instance for each Machine.

    The survey must have been read with ``keeps_raw``. Load the result with the cluster name
    ``survey.store.identity.cluster`` into a world that sells ``survey.types`` and whose clock
    starts at ``survey.moment.wall``.
    """
    assert survey.raw, "read the survey with keeps_raw"
    store = survey.store
    held = [(kind, obj) for kind in kinds.KINDS.values() for obj in store.sorted(kind)]
    uids = {obj.uid for _, obj in held}
    objects: Objects = []
    for resource, obj in held:
        body = _body(survey, resource, obj)
        meta = body["metadata"]
        meta.setdefault("creationTimestamp", rfc3339(survey.moment.wall))
        if resource is not kinds.PODS and "ownerReferences" in meta:
            # The garbage collector would delete what has lost its owner.
            meta["ownerReferences"] = [one for one in meta["ownerReferences"] if one["uid"] in uids]
        objects.append((resource.ref(obj.name, obj.namespace), body))
    return with_instances(objects, cluster=store.identity.cluster)[0]


def _body(survey: Survey, resource: Resource[Any], obj: Object) -> JSON:
    body = _plain(obj)
    if (raw := survey.raw.get((resource.kind, obj.key))) is not None:
        whole = without_nulls(msgspec.json.decode(raw))
        body = _merged(whole, _plain(msgspec.convert(whole, resource.type)), body)
    elif resource is kinds.NODE_TEMPLATES:
        # Of an EC2NodeClass: the simulated account has none of its ids, but matches any tag.
        spec = body.get("spec", {})
        spec.update({key: {"Name": "*"} for key in ID_FORMATS if "aws-ids" in spec.get(key, ())})
    return {**body, "apiVersion": resource.api_version, "kind": resource.kind}


def _plain(obj: Object) -> Any:
    return msgspec.json.decode(msgspec.json.encode(obj))


def _merged(whole: Any, before: Any, after: Any) -> Any:
    """Apply the change from ``before`` to ``after`` to JSON that has more fields than they do."""
    if before == after:
        return whole
    if not all(isinstance(one, dict) for one in (whole, before, after)):
        return after
    kept = {key: value for key, value in whole.items() if key not in before}
    return kept | {key: _merged(whole.get(key), before.get(key), after[key]) for key in after}
