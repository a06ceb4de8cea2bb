"""Anonymizes device selectors and attributes, so that each selector accepts the same devices.

Both may hold private names, and comparisons would not survive pseudonyms. Instead, a device gets
one attribute for each selector with its result, and the selector only reads that attribute.
"""

from collections.abc import Iterator
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from unmoor.model import device_resources, kinds
from unmoor.model.core.devices import Device, DeviceSelector
from unmoor.model.core.meta import JSON
from unmoor.model.device_resources import CATALOG_GPU, NVIDIA_DRIVER, DeviceRecord
from unmoor.model.device_selectors import SelectorError, evaluate, find_syntax_error
from unmoor.snapshot.types import Inventory

_ONLY_THIS_DEVICE = "11111111-1111-1111-1111-111111111111"
"""Counts as true, but not for a new node's device, whose UUIDs are expected to be zeros."""


class DeviceAnonymizer:
    """Rewrites the selectors, attributes and device records of one inventory."""

    def __init__(self, inventory: Inventory) -> None:
        expressions = sorted({selector.cel.expression for selector in _list_selectors(inventory)})
        self._names = {expression: f"s{index}" for index, expression in enumerate(expressions)}

    def anonymize_selector(self, expression: str) -> str:
        if expression not in self._names or find_syntax_error(expression):
            return "invalid selector"
        result = f"device.attributes[device.driver].{self._names[expression]}.startsWith('1')"
        if _accepts(expression, NVIDIA_DRIVER, CATALOG_GPU):
            # The catalog's GPU is not in the dump. No other device has this attribute any more.
            return f"has(device.attributes['{NVIDIA_DRIVER}'].type) || {result}"
        return result

    def anonymize_attributes(self, driver: str, device: Device) -> JSON:
        """A selector that fails on the device gets no attribute, and so fails again."""
        predicted, attributes = device_resources.predict_device(device), {}
        for expression, name in self._names.items():
            with suppress(SelectorError):
                result = "0"
                if evaluate(expression, driver, device):
                    result = "1" if _accepts(expression, driver, predicted) else _ONLY_THIS_DEVICE
                attributes[name] = {"string": result}
        return attributes

    def anonymize_record(self, text: str) -> str:
        nodes = {}
        for type_name, recorded in device_resources.decode_record(text).nodes.items():
            groups = []
            for group in recorded.devices:
                attributes = self.anonymize_attributes(group.driver, group.device)
                device = replace(group.device, name="", attributes=attributes)
                groups.append(replace(group, device=device, claims={}))
            nodes[type_name] = replace(recorded, devices=tuple(groups))
        return msgspec.json.encode(DeviceRecord(nodes=nodes), order="sorted").decode()


def _accepts(expression: str, driver: str, device: Device) -> bool:
    try:
        return evaluate(expression, driver, device)
    except SelectorError:
        return False


def _list_selectors(inventory: Inventory) -> Iterator[DeviceSelector]:
    for device_class in inventory.sorted(kinds.DEVICE_CLASSES):
        yield from device_class.spec.selectors
    specs = [claim.spec for claim in inventory.sorted(kinds.RESOURCE_CLAIMS)]
    specs += [template.spec.claim for template in inventory.sorted(kinds.CLAIM_TEMPLATES)]
    for request in (request for spec in specs for request in spec.devices.requests):
        yield from request.exactly.selectors if request.exactly else ()
