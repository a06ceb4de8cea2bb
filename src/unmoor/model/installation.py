"""What a report knows about the controllers and CRDs that are installed in a cluster."""

from collections.abc import Collection
from datetime import datetime
from typing import Annotated

import msgspec

from unmoor.model import names
from unmoor.model.cluster import Lease, LeaseSpec
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.core.meta import ObjectMeta

_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class SelfReport(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, kw_only=True):
    """What only the controller knows about itself.

    An older release leaves this annotation as it is, so it counts only while ``holder`` leads.
    """

    holder: str = ""
    version: str = ""
    """It is "" for a release that publishes no report."""
    kept_settings: tuple[str, ...] = ()
    """The settings that still apply, although their ConfigMap has been deleted."""
    missing_permissions: str = ""

    @classmethod
    def from_lease(cls, lease: Lease) -> SelfReport:
        text = lease.metadata.annotations.get(names.SELF_REPORT, "")
        try:
            report = msgspec.json.decode(text, type=cls)
        except msgspec.MsgspecError, UnicodeError:
            return cls()
        return report if report.holder == lease.spec.holder_identity else cls()


class Leader(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, kw_only=True):
    """The facts on one leader election Lease. ``holder`` is "" once the Lease is released."""

    name: str
    namespace: str = ""
    holder: str = ""
    acquired_at: _Time | None = None
    renewed_at: _Time | None = None
    duration_seconds: int | None = None
    mode: str = ""
    prices: str = ""
    spot_prices: str = ""
    webhook: str = ""
    """The result of the self-check, if the controller serves the eviction webhook."""
    report: SelfReport = SelfReport()

    @classmethod
    def from_lease(cls, lease: Lease) -> Leader:
        spec, annotations = lease.spec, lease.metadata.annotations
        return cls(
            name=lease.name,
            namespace=lease.namespace,
            holder=spec.holder_identity or "",
            acquired_at=spec.acquire_time,
            renewed_at=spec.renew_time,
            duration_seconds=spec.lease_duration_seconds,
            mode=annotations.get(names.MODE, ""),
            prices=annotations.get(names.PRICE_SOURCE, ""),
            spot_prices=annotations.get(names.SPOT_PRICES, ""),
            webhook=annotations.get(names.WEBHOOK_STATUS, ""),
            report=SelfReport.from_lease(lease),
        )

    def to_lease(self) -> Lease:
        spec = LeaseSpec(
            holder_identity=self.holder,
            lease_duration_seconds=self.duration_seconds,
            acquire_time=self.acquired_at,
            renew_time=self.renewed_at,
        )
        return Lease(metadata=ObjectMeta(name=self.name, namespace=self.namespace), spec=spec)


class Installation(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, kw_only=True):
    """The Leases of unmoor and Karpenter, and the kinds that the API server does not serve.

    ``leaders`` is None if they are not known, and ``lease_problem`` then says why a request failed.
    """

    leaders: tuple[Leader, ...] | None = None
    lease_problem: str = ""
    unserved_kinds: tuple[str, ...] = ()

    def list_leases(self, name: str) -> list[Lease]:
        return [leader.to_lease() for leader in self.leaders or () if leader.name == name]


def choose_namespace(requested: str, running_in: Collection[str]) -> str:
    """Return the namespace of the running controller, unless the user has named another one."""
    is_found = requested == NAMESPACE and len(set(running_in)) == 1
    return next(iter(running_in)) if is_found else requested
