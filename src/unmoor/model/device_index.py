"""Turns the selectors of a cluster into countable resources.

A *selection* is the selectors of one request, those of its DeviceClass included. Each selection
has a resource that counts the devices that it accepts. Where selections overlap, their union has
one too, and a request needs every resource that includes its own. These are the conditions of
Hall's marriage theorem: they hold exactly if each request can have devices of its own.
"""

import json
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

import msgspec

from unmoor.model import device_resources, device_selectors
from unmoor.model.core.devices import Device, DeviceClass, ExactDeviceRequest
from unmoor.model.device_resources import CATALOG_GPU, NVIDIA_DRIVER, DeviceGroup
from unmoor.model.validation import truncate_text

type Selection = tuple[str, ...]
"""CEL expressions, in the order in which kube-scheduler evaluates them."""

MAX_UNIONS = 256
"""Each resource slows every simulation, and n partly overlapping selections have 2^n unions."""
MAX_CACHED_MATCHES = 100_000


class Match(NamedTuple):
    """The selections that accept a device, and those that fail on it, each with the cause."""

    driver: str
    accepted: frozenset[Selection]
    errors: frozenset[tuple[Selection, str]] = frozenset()

    def without_errors(self) -> Match:
        return Match(self.driver, self.accepted)


def get_selection(
    device_class: DeviceClass, request: ExactDeviceRequest = ExactDeviceRequest()
) -> Selection:
    """Return a request's selectors. For a whole device, a request for capacity is one more."""
    selectors = [s.cel.expression for s in (*device_class.spec.selectors, *request.selectors)]
    amounts = request.capacity.get("requests")
    if isinstance(amounts, dict):
        for key, amount in sorted(amounts.items()):
            domain, _, name = key.rpartition("/")
            capacity = f"device.capacity[{json.dumps(domain) if domain else 'device.driver'}]"
            quoted, needed = json.dumps(name), f"quantity({json.dumps(str(amount))})"
            selectors.append(
                f"{quoted} in {capacity} && !{capacity}[{quoted}].isLessThan({needed})"
            )
    return tuple(selectors)


class DeviceMatcher:
    """Evaluates a fixed set of selections, once for all devices that they cannot tell apart."""

    def __init__(self, selections: Iterable[Selection] = ()) -> None:
        self.selections = frozenset(selections)
        read = [device_selectors.list_read_names(e) for s in self.selections for e in s]
        self._read_names = None if None in read else frozenset().union(*filter(None, read))
        self._matches: dict[tuple[str, bytes], tuple[Match, Match]] = {}

    def match(self, driver: str, device: Device) -> Match:
        return self.match_with_prediction(driver, device)[0]

    def match_with_prediction(self, driver: str, device: Device) -> tuple[Match, Match]:
        """Return the match of a device, and that of its counterpart on a new node."""
        key = (driver, device_selectors.encode_device(device, self._read_names))
        if (matches := self._matches.get(key)) is None:
            if len(self._matches) >= MAX_CACHED_MATCHES:
                self._matches.clear()
            predicted = self._evaluate(driver, device_resources.predict_device(device))
            matches = self._evaluate(driver, device), predicted.without_errors()
            self._matches[key] = matches
        return matches

    def match_group(self, group: DeviceGroup) -> Match:
        """Return the match of expected devices. A missing attribute only rules them out."""
        satisfied = (
            selection
            for digest, count in group.claims.items()
            for selection in self.selections
            if device_resources.compute_digest([(selection, {}, count)]) == digest
        )
        return Match(group.driver, self.match(group.driver, group.device).accepted.union(satisfied))

    def match_catalog_gpu(self, classes: Iterable[Selection]) -> Match | None:
        """Return the match of the catalog's GPUs, if a DeviceClass shows that their driver runs."""
        own, other = (self.match(driver, CATALOG_GPU) for driver in (NVIDIA_DRIVER, ""))
        return None if (own.accepted - other.accepted).isdisjoint(classes) else own.without_errors()

    def _evaluate(self, driver: str, device: Device) -> Match:
        accepted, errors = set(self.selections), set()
        for selection in self.selections:
            for expression in selection:
                try:
                    if device_selectors.evaluate(expression, driver, device):
                        continue
                except device_selectors.SelectorError as error:
                    cause = (
                        f'the selector "{truncate_text(" ".join(expression.split()))}", which '
                        f"cannot be evaluated for a device of driver {driver} ({error})"
                    )
                    errors.add((selection, cause))
                accepted.remove(selection)
                break
        return Match(driver, frozenset(accepted), frozenset(errors))


class DeviceIndex(msgspec.Struct, frozen=True):
    """The resources that each known device counts as, and those that each selection needs.

    A selection that accepts no known device has no ``requests``. ``problems`` say why one cannot be
    simulated. ``gpu_resources`` are those of the catalog's GPUs, if their driver runs.
    """

    matcher: DeviceMatcher = DeviceMatcher()
    resources: Mapping[Match, tuple[str, ...]] = {}
    requests: Mapping[Selection, tuple[str, ...]] = {}
    problems: Mapping[Selection, str] = {}
    gpu_resources: tuple[str, ...] = ()

    def list_resources(self, driver: str, device: Device) -> tuple[str, ...]:
        return self.resources.get(self.matcher.match(driver, device).without_errors(), ())

    def count(self, groups: Iterable[DeviceGroup]) -> dict[str, int]:
        """Return expected devices as the allocatable resources of a node."""
        amounts: Counter[str] = Counter()
        for group in groups:
            for name in self.resources.get(self.matcher.match_group(group), ()):
                amounts[name] += group.count
        return dict(amounts)

    def is_outdated(self, resource_name: str) -> bool:
        """Check whether a stored request is from before a change of selectors, or from 0.3.0."""
        return device_resources.is_device(resource_name) and not any(
            resource_name in resource_names for resource_names in self.resources.values()
        )


def build_index(
    matcher: DeviceMatcher, matches: Collection[Match], gpu: Match | None = None
) -> DeviceIndex:
    """Return the index for the matches of all published and expected devices."""
    known = {match.without_errors() for match in (*matches, *filter(None, [gpu]))}
    errors = sorted((error for match in matches for error in match.errors), reverse=True)
    problems = dict(errors)
    by_driver = {m.driver: frozenset(k for k in known if k.driver == m.driver) for m in known}
    accepted = {
        selection: devices
        for selection in sorted(matcher.selections - problems.keys())
        if (devices := frozenset(match for match in known if selection in match.accepted))
    }
    sets = set(by_driver.values())
    for selection, devices in accepted.items():
        if len(extended := _add_with_unions(sets, devices)) <= MAX_UNIONS + len(accepted):
            sets = extended
        else:
            problems[selection] = "selectors that partly overlap with those of too many others"
    named = sorted((_get_name(devices, by_driver, accepted), devices) for devices in sets)
    resources = {m: tuple(name for name, devices in named if m in devices) for m in known}
    requests = {
        selection: tuple(name for name, devices in named if own <= devices)
        for selection, own in accepted.items()
    }
    return DeviceIndex(matcher, resources, requests, problems, resources[gpu] if gpu else ())


def _add_with_unions(sets: set[frozenset[Match]], new: frozenset[Match]) -> set[frozenset[Match]]:
    """Add a set to those that already include the union of any two that overlap."""
    added = {new}
    for other in sets:
        if not other.isdisjoint(new) and len(added) <= MAX_UNIONS + len(sets):
            added |= {other | devices for devices in added}
    return sets | added


def _get_name(
    devices: frozenset[Match],
    by_driver: Mapping[str, frozenset[Match]],
    accepted: Mapping[Selection, frozenset[Match]],
) -> str:
    first, *others = drivers = sorted({match.driver for match in devices})
    if devices == by_driver[first]:
        return device_resources.get_any_name(first)
    whole = [driver for driver in drivers if by_driver[driver] <= devices]
    included = [selection for selection, own in accepted.items() if own <= devices]
    digest = device_resources.compute_digest((whole, included))
    return f"{device_resources.SEVERAL_DRIVERS if others else first}/dra-{digest[:8]}"
