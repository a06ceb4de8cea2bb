"""An editable copy of the cluster, whose changes can be taken back."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from unmoor.drain.clients.waits import Waits
from unmoor.model.core.meta import Key, Object
from unmoor.model.kinds import KIND_BY_TYPE
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View


class DrainProjection(View):
    """The view that a process with ``--mode webhook`` would have."""

    _alias_sources = frozenset()
    """A cordon changes no label, so the aliases of a large cluster are learned only once."""

    def __init__(self, source: View) -> None:
        identity = replace(source.identity, has_webhook=True, is_webhook_only=True)
        super().__init__(source.settings, identity)
        self._copy_from(source)
        self._aliases = source.label_aliases
        self._originals: dict[tuple[str, Key], Any] = {}

    def write(self, obj: Object) -> None:
        kind, key = KIND_BY_TYPE[type(obj)], obj.key
        old = self._objects[kind].get(key)
        self._originals.setdefault((kind, key), old)
        self._set(kind, key, old, obj)

    def delete(self, obj: Object) -> None:
        kind, key = KIND_BY_TYPE[type(obj)], obj.key
        self._originals.setdefault((kind, key), self._objects[kind].get(key))
        self._drop(kind, key)

    def record_waits(self, node: str, waits: Waits, moment: Moment) -> None:
        self._observations[QueryKind.EXTERNAL_DRAIN] = {node: Observation(moment, waits)}

    @contextmanager
    def temporarily(self) -> Iterator[None]:
        """Take back the changes of the block at its end. Blocks may be nested."""
        outer, self._originals = self._originals, {}
        yield
        for (kind, key), original in self._originals.items():
            if original is None:
                self._drop(kind, key)
            else:
                self._set(kind, key, self._objects[kind].get(key), original)
        self._originals = outer
        self._observations.pop(QueryKind.EXTERNAL_DRAIN, None)
