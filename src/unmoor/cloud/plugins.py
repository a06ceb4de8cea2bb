"""Finds cloud providers in the entry point group ``unmoor.clouds``.

An entry point is a callable that takes a ``CloudContext`` and returns an async context manager,
which yields a ``runtime.ports.Cloud``.

To handle interruptions, give your provider a method ``interruptions(clock)`` that returns the
``Interruptions`` port of ``unmoor.runtime.ports``. A notice names an instance by the last segment
of its provider ID. ``tests/support/contract/interruption_cases.py`` has the contract.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from importlib.metadata import entry_points

import msgspec

from unmoor.cloud.fencing import PluginError
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.runtime.ports import Api, Clock, Cloud

GROUP = "unmoor.clouds"


class CloudContext(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs that unmoor passes to a cloud provider.

    ``settings`` and ``cluster`` return the current settings and cluster name. ``api`` is None when
    only instance types are read. ``region`` overrides the provider's own configuration.
    ``price_book`` holds the user's prices, which override the provider's.
    ``node_classes`` returns the cluster's current node classes.
    """

    clock: Clock
    settings: Callable[[], Settings] = Settings
    cluster: Callable[[], str] = str
    api: Api | None = None
    region: str = ""
    price_book: PriceBook | None = None
    node_classes: Callable[[], Sequence[NodeClass]] = tuple


type CloudFactory = Callable[[CloudContext], AbstractAsyncContextManager[Cloud]]


def load(name: str) -> CloudFactory:
    """Import the provider with this name. Raises PluginError."""
    installed = entry_points(group=GROUP)
    if name not in installed.names:
        available = ", ".join(sorted(installed.names)) or "none"
        raise PluginError(f"cloud provider {name!r} is not installed; use one of: {available}")
    try:
        factory: CloudFactory = installed[name].load()
    except Exception as error:
        raise PluginError(f"cloud provider {name!r} failed to load: {error!r}") from error
    return factory
