"""The cloud account that loaded objects describe: its zones, instance types, images and subnets."""

from collections.abc import Iterator
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from unmoor.cloud.simulated import account
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.karpenter import discovery
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.runtime.ports import Api
from unmoor.sim.manifests.reader import ManifestList
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.pricing import PricedCatalog

_ACCOUNT_KEYS = {
    "images": account.IMAGES,
    "subnets": account.SUBNETS,
    "security_groups": account.SECURITY_GROUPS,
}


def build_catalog(objects: ManifestList, prices: PriceSource) -> tuple[PricedCatalog, str]:
    """Return the instance types that ``unmoor run --mode beside`` assumes, and a warning or ""."""
    classes = _decode(objects, kinds.NODE_CLASSES)
    catalog, notes = prices.build_catalog(
        list(_decode(objects, kinds.NODES)),
        is_managed=False,
        subnets=[subnet for node_class in classes for subnet in node_class.status.subnets or ()],
    )
    return PricedCatalog(catalog.types, catalog.prices), "; ".join(notes)


class RecordedCloud(SimulatedCloud):
    """A simulated cloud in which a loaded node class still selects what its status lists.

    Resources in the ConfigMap of the simulated account take precedence, so they can cause drift.
    """

    def __init__(self, api: Api, types: tuple[InstanceType, ...], objects: ManifestList) -> None:
        super().__init__(api, types)
        self._recorded = [
            (discovery.get_selectors(node_class), selection)
            for node_class in _decode(objects, kinds.NODE_CLASSES)
            if (selection := discovery.selection_from_status(node_class))
        ]

    def _discover(self, terms: SelectorTerms, settings: dict[str, str]) -> Selection:
        recorded = {
            field: getattr(selection, field)
            for loaded_terms, selection in self._recorded
            for field, key in _ACCOUNT_KEYS.items()
            if getattr(selection, field)
            and not settings.get(key)
            and _split_terms(loaded_terms)[field] == _split_terms(terms)[field]
        }
        return replace(self._discover_in_account(terms, settings), **recorded)

    def _discover_in_account(self, terms: SelectorTerms, settings: dict[str, str]) -> Selection:
        return super()._discover(terms, settings)


def _split_terms(terms: SelectorTerms) -> dict[str, object]:
    """Separate the selectors, so that editing one of them does not affect the others."""
    return {
        "images": (terms.family, terms.version, terms.image_terms),
        "subnets": terms.subnet_terms,
        "security_groups": terms.security_group_terms,
    }


def _decode[T](objects: ManifestList, resource: kinds.Resource[T]) -> Iterator[T]:
    """Skip invalid objects, which the API server reports when they are loaded."""
    for ref, body in objects:
        if ref.kind == resource.kind:
            with suppress(msgspec.ValidationError):
                yield msgspec.convert(body, resource.type)
