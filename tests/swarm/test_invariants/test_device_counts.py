"""The invariants on nominations and pending pods count devices."""

import json

import pytest

from tests.invariants import liveness
from tests.invariants.nominations import NOMINATION_IS_FEASIBLE
from tests.support.devices import DRIVER, POD_CLAIMS, claim_spec, resource_slice
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, NominationHarness
from tests.swarm import versions
from unmoor.model import kinds, names
from unmoor.sim import fixtures
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.options import ServerFeatures

CONSTRAINED = claim_spec([{"matchAttribute": "a/b"}])


def add_template(harness, spec):
    harness.server.create(
        *fixtures.manifest(kinds.CLAIM_TEMPLATES, "gpus", {"spec": spec}, "default")
    )


@pytest.mark.parametrize(
    ("devices", "spec", "is_feasible"),
    [
        (2, claim_spec(), True),
        (1, claim_spec(), False),
        (3, claim_spec(count=2), False),
        (2, CONSTRAINED, False),
    ],
)
def test_a_nominated_pod_needs_free_devices(devices, spec, is_feasible):
    harness = NominationHarness()
    harness.node("a")
    add_template(harness, spec)
    published = resource_slice("a", devices)["spec"]
    harness.server.create(*fixtures.manifest(kinds.RESOURCE_SLICES, "a", published))
    harness.pod("running", on="a", resourceClaims=POD_CLAIMS)
    harness.pod("p", resourceClaims=POD_CLAIMS)

    harness.nominate(p="node/a")

    assert [name for name, _ in harness.violations] == [NOMINATION_IS_FEASIBLE] * (not is_feasible)


def test_a_pod_may_not_be_nominated_to_a_type_that_never_published_devices():
    harness = NominationHarness()
    add_template(harness, claim_spec())
    harness.node_claim("m")
    harness.pod("p", resourceClaims=POD_CLAIMS)

    harness.nominate("m", p="machine/m")

    assert [name for name, _ in harness.violations] == [NOMINATION_IS_FEASIBLE]


@pytest.mark.parametrize(
    ("spec", "is_reported"),
    [(claim_spec(), True), (claim_spec(count=3), False), (CONSTRAINED, False)],
)
def test_a_pending_pod_needs_a_node_if_a_known_type_has_its_devices(spec, is_reported):
    harness = InvariantHarness()
    server = ApiServer(harness.server.store.wall, features=ServerFeatures(karpenter_api="v1"))
    harness.server = harness.truth.server = server
    record = json.dumps({"nodes": {DEFAULT_TYPE: {"devices": [{"driver": DRIVER, "count": 2}]}}})
    allowed = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": [DEFAULT_TYPE]}]
    pool = fixtures.provisioner("gpu", annotations={names.DEVICES: record}, requirements=allowed)
    server.create(*versions.translate(pool))
    add_template(harness, spec)
    harness.pending_pod("p", resourceClaims=POD_CLAIMS)

    gaps = list(liveness.select_checks(harness.truth)["pods-find-a-place"](harness.truth))

    assert bool(gaps) is is_reported
