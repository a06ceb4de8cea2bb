"""Whether Karpenter is running, judged by its Leases."""

from datetime import UTC, datetime, timedelta

import pytest

from unmoor.model.cluster import Lease, LeaseSpec
from unmoor.model.core.meta import ObjectMeta
from unmoor.policy.modes.karpenter_lease import LEASE_NAME, judge_leases

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def lease(age_s, *, namespace="kube-system", holder="karpenter-0_1234", duration_s=15):
    renewed = None if age_s is None else NOW - timedelta(seconds=age_s)
    spec = LeaseSpec(holder_identity=holder, lease_duration_seconds=duration_s, renew_time=renewed)
    return Lease(metadata=ObjectMeta(name=LEASE_NAME, namespace=namespace), spec=spec)


@pytest.mark.parametrize(
    ("leases", "state"),
    [
        ([], "absent"),
        ([lease(15)], "alive"),
        ([lease(16)], "stale"),
        ([lease(-60)], "alive"),
        ([lease(16, duration_s=60)], "alive"),
        ([lease(16, duration_s=None)], "stale"),
        ([lease(0, holder="")], "stale"),
        ([lease(None)], "stale"),
    ],
)
def test_state(leases, state):
    assert judge_leases(leases, NOW).state == state


def test_leases_of_earlier_installations_are_ignored():
    leases = [lease(9000, namespace="a"), lease(0, namespace="b", holder=""), lease(2)]

    status = judge_leases(leases, NOW)

    assert (status.state, status.namespace, status.pod) == ("alive", "kube-system", "karpenter-0")
