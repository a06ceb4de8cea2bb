"""Parses the message with which the API server refuses a pod that exceeds a ResourceQuota."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from unmoor.model.quantity import QuantityError
from unmoor.model.resources import parse_amount

_MESSAGE = re.compile(r"exceeded quota: (\S+), (requested: (\S+), used: (\S+), limited: (\S+))")


class QuotaRefusal(NamedTuple):
    """A quota's name and the amounts of each exceeded resource, as text and parsed."""

    quota: str
    amounts: str
    requested: dict[str, int]
    used: dict[str, int]
    limited: dict[str, int]

    def applies_to(self, requests: Mapping[str, int]) -> bool:
        """Return whether a pod with these requests uses one of the exceeded resources."""
        resources = (name.removeprefix("limits.") for name in self.requested)
        return any(name in {"pods", "count/pods"} or name in requests for name in resources)

    def fits_after(self, freed: Mapping[str, int]) -> bool:
        """Return whether the refused pod fits once a pod with these requests has ended.

        For any other resource, such as a limit, the two pods are taken to be alike.
        """
        return all(
            self.used[name] + max(amount - freed.get(name, amount), 0) <= self.limited[name]
            for name, amount in self.requested.items()
        )


def parse_quota_refusal(message: str) -> QuotaRefusal | None:
    if (match := _MESSAGE.search(message)) is None:
        return None
    try:
        requested, used, limited = map(_parse_amounts, match.groups()[2:])
    except QuantityError:
        return None
    is_complete = requested.keys() == used.keys() == limited.keys()
    return QuotaRefusal(match[1], match[2], requested, used, limited) if is_complete else None


def _parse_amounts(text: str) -> dict[str, int]:
    pairs = (item.removeprefix("requests.").partition("=") for item in text.split(","))
    return {name: parse_amount(name.removeprefix("limits."), value) for name, _, value in pairs}
