"""Lists what users have configured for unmoor, since a later installation would obey it.

An uninstall removes none of it: it may come from a repository, or be meant for that installation.
"""

import json
from collections.abc import Iterator

from unmoor.model import keys, kinds
from unmoor.model.config import settings
from unmoor.model.core.meta import JSON
from unmoor.model.formatting import join_with_and

RESOURCES = (kinds.NAMESPACES, kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS)
"""The kinds that an uninstall reads only for this list."""
_OBEYED = "which a later installation would obey"


def describe_keys(kind: str, body: JSON, subject: str, patch: JSON | None = None) -> Iterator[str]:
    """Name the keys that are left after the merge ``patch``. ``subject`` is as kubectl takes it."""
    removed = (patch or {}).get("metadata", {}).get("annotations") or {}
    for verb, form in (("annotate", keys.KeyForm.ANNOTATION), ("label", keys.KeyForm.LABEL)):
        found = [key for key in _list_keys(kind, body["metadata"], form) if key not in removed]
        if found:
            command = f"kubectl {verb} {subject} {' '.join(f'{key}-' for key in found)}"
            yield f"has {join_with_and(found)}, {_OBEYED}: to remove that, run `{command}`"
    template = (body.get("spec") or {}).get("template") or {}
    created = "Node" if kind in keys.POOL else "Pod"
    if found := _list_keys(created, template.get("metadata") or {}, keys.KeyForm.ANNOTATION):
        yield f"has {join_with_and(found)} in its template, {_OBEYED}"


def describe_settings(body: JSON, subject: str) -> Iterator[str]:
    """Only unmoor's own keys count, because Karpenter may read the same ConfigMap."""
    data = body.get("data") or {}
    own = (key for key in settings.BY_KEY if key.startswith(("unmoor.", "timing.")))
    if found := sorted(key for key in own if key in data):
        patch = json.dumps({"data": dict.fromkeys(found)}, separators=(",", ":"))
        command = f"kubectl patch {subject} -p '{patch}'"
        yield f"has {join_with_and(found)}, {_OBEYED}: to remove that, run `{command}`"


def _list_keys(kind: str, metadata: JSON, form: keys.KeyForm) -> list[str]:
    present = metadata.get(f"{form}s") or {}
    specs = (spec for spec in keys.USER_KEYS if kind in spec.kinds and spec.get_form(kind) is form)
    return [spec.key for spec in specs if spec.key in present]
