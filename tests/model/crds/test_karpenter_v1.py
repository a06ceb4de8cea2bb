"""The embedded API server serves the v1 CRDs, and ``unmoor crds`` prints them."""

import json
from datetime import UTC, datetime

import msgspec
import pytest
from click.testing import CliRunner

from tests.support.model import v1_manifests
from unmoor.app.cli import main
from unmoor.model.core.meta import Ref
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver.options import CONFORMANT, LENIENT
from unmoor.sim.apiserver.server import ApiServer


def start(features):
    features = msgspec.structs.replace(features, karpenter_api="v1")
    return ApiServer(lambda: datetime(2026, 1, 6, tzinfo=UTC), features=features)


def ref(obj):
    return Ref(obj["kind"], obj["metadata"]["name"])


def test_fields_are_kept_defaulted_and_validated():
    server = start(CONFORMANT)

    v1_manifests.check_server(
        lambda obj: server.create(ref(obj), obj),
        lambda obj, body, subresource: server.patch(ref(obj), body, subresource=subresource),
        ApiError,
    )


@pytest.mark.parametrize(
    ("features", "optional"),
    [(LENIENT, {"nodeoverlays"}), (CONFORMANT, set())],
    ids=["lenient", "conformant"],
)
def test_only_the_chosen_api_is_served(features, optional):
    served = {r.plural for r in start(features).resources() if r.group.startswith("karpenter.")}

    assert served == {"nodepools", "nodeclaims", "ec2nodeclasses"} | optional


@pytest.mark.parametrize(
    ("flags", "kinds"),
    [
        ("", "Provisioner Machine AWSNodeTemplate Disruption Instance"),
        ("--api v1", "NodePool NodeClaim EC2NodeClass Disruption Instance"),
        ("--mode beside", "Disruption"),
    ],
)
def test_command_prints_the_chosen_crds(flags, kinds):
    printed = json.loads(CliRunner().invoke(main, f"crds -o json {flags}").stdout)

    assert [crd["spec"]["names"]["kind"] for crd in printed["items"]] == kinds.split()
