"""Resolves a node class's subnets, security groups, images and instance profiles, with a cache."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec

from unmoor.cloud.aws import filters, images, instance_profiles
from unmoor.cloud.aws.client import AwsClient
from unmoor.cloud.aws.cluster import ClusterInfo
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.karpenter.ec2 import AMI, SecurityGroup, Subnet
from unmoor.model.moment import HOUR
from unmoor.runtime.ports import Clock, PortError, Unreachable

UNUSED_ENTRY_TTL_S = 24 * HOUR
LAUNCH_RETRY_S = 10.0
"""After a failed refresh, launches use the last good result this long without another attempt."""

type _Terms = Sequence[Mapping[str, str]]
type _Fetch = Callable[[], Awaitable[tuple[Any, ...]]]


@dataclass
class _CacheEntry:
    """The last good result of one query. Times are monotonic."""

    result: tuple[Any, ...] | None = None
    fetched_at: float = -math.inf
    failed_at: float = -math.inf
    used_at: float = -math.inf
    refresh: asyncio.Task[tuple[Any, ...] | PortError] | None = None


class Discovery:
    """Caches each selector separately, so node templates with a selector in common share calls."""

    def __init__(
        self,
        client: AwsClient,
        settings: Callable[[], Settings],
        clock: Clock,
        cluster_info: Callable[[], Awaitable[ClusterInfo]],
    ) -> None:
        self._client = client
        self._settings = settings
        self._clock = clock
        self._cluster_info = cluster_info
        self._cache: dict[Hashable, _CacheEntry] = {}
        self._free_addresses: dict[str, int] = {}
        self._full_until: dict[str, float] = {}

    async def resolve(self, selectors: SelectorTerms) -> Selection:
        """Return what the selectors match, at most ``timing.discoveryTTL`` old.

        Subnets with the most free addresses come first. An instance type launches with the first
        image whose requirements it meets. Any failed call raises: a result is never partial.
        """
        return await self._resolve(selectors, allow_stale=False)

    async def resolve_for_launch(self, selectors: SelectorTerms) -> Selection:
        """Like ``resolve``, but use the last good result where a refresh fails."""
        return await self._resolve(selectors, allow_stale=True)

    def pick_subnets(self, selection: Selection) -> dict[str, Subnet]:
        """Return, by zone, the subnet with the most free addresses; a full one as a last resort."""
        now = self._clock.now().mono

        def rank(subnet: Subnet) -> tuple[bool, int, str]:
            is_full = now < self._full_until.get(subnet.id, -math.inf)
            return is_full, -self._free_addresses.get(subnet.id, 0), subnet.id

        by_zone: dict[str, Subnet] = {}
        for subnet in sorted(selection.subnets, key=rank):
            by_zone.setdefault(subnet.zone, subnet)
        return dict(sorted(by_zone.items()))

    def record_launch(self, subnet_id: str, addresses: int) -> None:
        """Count addresses as used until the next refresh. A negative number releases them."""
        self._free_addresses[subnet_id] = self._free_addresses.get(subnet_id, 0) - addresses

    def mark_full(self, subnet_id: str) -> None:
        avoid_s = self._settings().timing.unavailable_offering_ttl_s
        self._full_until[subnet_id] = self._clock.now().after(avoid_s)

    async def _resolve(self, selectors: SelectorTerms, *, allow_stale: bool) -> Selection:
        async def get(lookup: Callable[[Any], Awaitable[tuple[Any, ...]]], query: Any) -> Any:
            if not query:
                return ()  # Without a filter, EC2 would return everything in the account.
            key = (lookup.__name__, msgspec.json.encode(query, order="sorted"))
            return await self._get(key, partial(lookup, query), allow_stale=allow_stale)

        if selectors.is_launch_template:
            amis = ()
        elif selectors.images:
            query = (selectors.image_terms, selectors.reads_image_tags)
            amis = await get(self._find_selected_images, query)
        else:
            images.check_family(selectors.family)
            amis = await get(self._find_family_images, (selectors.family, selectors.version))
        groups = [term for term in selectors.security_group_terms if term]
        default_profile, *role_profiles = await get(self._find_profiles, selectors.role) or ("",)
        return Selection(
            subnets=await get(self._find_subnets, [t for t in selectors.subnet_terms if t]),
            security_groups=await get(self._find_security_groups, groups),
            images=amis,
            role_profiles=tuple(role_profiles),
            default_profile=default_profile,
        )

    async def _get(self, key: Hashable, fetch: _Fetch, *, allow_stale: bool) -> tuple[Any, ...]:
        now = self._clock.now().mono
        if key not in self._cache:
            self._drop_unused(now)
        entry = self._cache.setdefault(key, _CacheEntry())
        entry.used_at = now
        is_fresh = now < entry.fetched_at + self._settings().timing.discovery_ttl_s
        is_backing_off = allow_stale and now < entry.failed_at + LAUNCH_RETRY_S
        if entry.result is not None and (is_fresh or is_backing_off):
            return entry.result
        if entry.refresh is None or entry.refresh.done():
            entry.refresh = asyncio.create_task(self._refresh(entry, fetch))
        # A cancelled caller must not cancel the refresh that other callers wait for.
        outcome = await asyncio.shield(entry.refresh)
        if not isinstance(outcome, PortError):
            return outcome
        if allow_stale and entry.result is not None:
            return entry.result
        raise outcome

    async def _refresh(self, entry: _CacheEntry, fetch: _Fetch) -> tuple[Any, ...] | PortError:
        """Return the error instead of raising it: all callers may have been cancelled."""
        started_at = self._clock.now().mono
        try:
            entry.result = await fetch()
        except PortError as error:
            failure = error
        except (KeyError, TypeError, ValueError) as error:
            failure = Unreachable(f"unreadable response from EC2 or SSM ({error!r})")
        else:
            entry.fetched_at = started_at
            return entry.result
        entry.failed_at = self._clock.now().mono
        return failure

    def _drop_unused(self, now: float) -> None:
        self._cache = {k: e for k, e in self._cache.items() if now < e.used_at + UNUSED_ENTRY_TTL_S}

    async def _describe(self, resource_type: str, terms: _Terms) -> list[JSON]:
        pages = [await filters.describe(self._client, resource_type, term) for term in terms]
        return [item for page in pages for item in page]

    async def _find_subnets(self, terms: _Terms) -> tuple[Subnet, ...]:
        items = await self._describe("subnet", terms)
        free = {item["SubnetId"]: item.get("AvailableIpAddressCount", 0) for item in items}
        subnets = {
            Subnet(
                id=item["SubnetId"],
                zone=item["AvailabilityZone"],
                zone_id=item.get("AvailabilityZoneId", ""),
            )
            for item in items
        }
        self._free_addresses.update(free)
        return tuple(sorted(subnets, key=lambda subnet: (-free[subnet.id], subnet.id)))

    async def _find_security_groups(self, terms: _Terms) -> tuple[SecurityGroup, ...]:
        items = await self._describe("security-group", terms)
        groups = {item["GroupId"]: item.get("GroupName", "") for item in items}
        return tuple(SecurityGroup(id=key, name=name) for key, name in sorted(groups.items()))

    async def _find_selected_images(self, query: tuple[_Terms, bool]) -> tuple[AMI, ...]:
        (terms, reads_tags), now = query, self._clock.now().wall
        return await images.find_by_selectors(self._client, terms, now, reads_tags=reads_tags)

    async def _find_family_images(self, query: tuple[str, str]) -> tuple[AMI, ...]:
        (family, release), cluster = query, await self._cluster_info()
        return await images.find_by_family(self._client, family, cluster.version, release)

    async def _find_profiles(self, role: str) -> tuple[str, ...]:
        """Return the role's default profile, then its existing ones, or () if it does not exist."""
        existing = await instance_profiles.list_for_role(self._client, role)
        if existing is None:
            return ()
        default = self._settings().aws.default_instance_profile
        if default not in existing:
            cluster = await self._cluster_info()
            default = instance_profiles.build_name(self._client.region, cluster.name, role)
        return default, *existing
