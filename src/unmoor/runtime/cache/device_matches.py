"""Keeps a view's ``DeviceIndex`` current without evaluating all devices after each change."""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from typing import Any

from unmoor.model import device_resources, kinds
from unmoor.model.core.devices import DeviceClass, ResourceClaimTemplate, ResourceSlice
from unmoor.model.device_index import DeviceMatcher, Match, Selection, build_index, get_selection
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View


class _Union[V: Hashable]:
    """The union of the values of many objects."""

    def __init__(self) -> None:
        self.counts: Counter[V] = Counter()
        self._by_object: dict[tuple[type, Hashable], frozenset[V]] = {}

    def put(self, obj: Any, values: Iterable[V]) -> bool:
        """Replace an object's values, and return whether that changed the union."""
        key, new = (type(obj), obj.key), frozenset(values)
        old = self._by_object.pop(key, frozenset())
        if new:
            self._by_object[key] = new
        has_changed = any(value not in self.counts for value in new)
        self.counts.update(new)
        for value in old:
            self.counts[value] -= 1
            if not self.counts[value]:
                del self.counts[value]
                has_changed = True
        return has_changed


class DeviceMatches:
    """Tracks the selections of classes and templates, and the matches of slices and records."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._matcher = DeviceMatcher()
        self._selections: _Union[Selection] = _Union()
        self._matches: _Union[Match] = _Union()

    def update(self, old: Any, new: Any) -> bool:
        """Update the view's index after a change was stored. Return whether resources changed."""
        view, obj = self._view, new or old
        if isinstance(obj, ResourceSlice | NodePool):
            if not self._matches.put(obj, self._list_matches(new)):
                return False
        elif isinstance(obj, ResourceClaimTemplate | DeviceClass):
            has_changed = self._selections.put(obj, self._list_selections(new))
            if isinstance(obj, DeviceClass):
                for template in view.all(kinds.CLAIM_TEMPLATES).values():
                    self._selections.put(template, self._list_selections(template))
            elif not has_changed:
                return False
            self._match_all()
        else:
            return False
        classes = map(get_selection, view.all(kinds.DEVICE_CLASSES).values())
        gpu = self._matcher.match_catalog_gpu(classes)
        before, index = view.device_index, build_index(self._matcher, self._matches.counts, gpu)
        view.device_index = index
        return before != index

    def _match_all(self) -> None:
        if self._matcher.selections != self._selections.counts.keys():
            self._matcher = DeviceMatcher(self._selections.counts)
            slices, pools = self._view.all(kinds.RESOURCE_SLICES), self._view.all(kinds.NODE_POOLS)
            for obj in (*slices.values(), *pools.values()):
                self._matches.put(obj, self._list_matches(obj))

    def _list_selections(self, obj: object) -> Iterator[Selection]:
        if isinstance(obj, DeviceClass):
            yield get_selection(obj)
        elif isinstance(obj, ResourceClaimTemplate):
            for request in filter(None, (r.exactly for r in obj.spec.claim.devices.requests)):
                if found := self._view.get(kinds.DEVICE_CLASSES, request.device_class_name):
                    yield get_selection(found, request)

    def _list_matches(self, obj: object) -> Iterator[Match]:
        if isinstance(obj, ResourceSlice):
            for device in obj.spec.devices:
                yield from self._matcher.match_with_prediction(obj.spec.driver, device)
        elif isinstance(obj, NodePool):
            for recorded in device_resources.read_record(obj).nodes.values():
                yield from map(self._matcher.match_group, recorded.devices)
