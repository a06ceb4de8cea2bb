"""The examples in the pages on v1alpha5 and standalone mode are valid and behave as described."""

import asyncio

import msgspec
import pytest
import yaml

from tests.support.builders import replace_fields
from tests.support.docs.docs import FENCE
from tests.tidy import tree
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import names
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import KINDS, to_core
from unmoor.model.requirement import Requirement
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.apiserver.options import ServerFeatures

PAGES = ("v1alpha5.md", "standalone.md")
TEXT = "\n".join((tree.ROOT / "docs/without-karpenter" / page).read_text() for page in PAGES)
BLOCKS = FENCE.findall(TEXT)
BODIES = {
    body["metadata"]["name"]: body
    for language, block in BLOCKS
    if language == "yaml"
    for body in yaml.safe_load_all(block)
    if body["kind"] != "EC2NodeClass"
}
TEXT_BLOCKS = [block.strip() for language, block in BLOCKS if language == "text"]


def load_example(name: str) -> NodePool:
    return to_core(msgspec.convert(BODIES[name], KINDS[BODIES[name]["kind"]].type))


def create(name: str) -> None:
    """Create the example on a server that has unmoor's CRDs."""

    async def send() -> None:
        resource = KINDS[BODIES[name]["kind"]]
        features = ServerFeatures(karpenter_api=resource.version)
        api = DirectApi(ApiServer(clock=virtual_time.VirtualClock().wall, features=features))
        await api.create(resource.ref(name), BODIES[name])

    asyncio.run(send())


@pytest.mark.parametrize("name", sorted(BODIES))
def test_example_is_valid(name: str) -> None:
    create(name)

    assert validate(load_example(name)) == ()


def test_default_requirements_match_page() -> None:
    added = [
        Requirement.parse(requirement.key, requirement.operator, requirement.values)
        for requirement in load_example("general").requirements
    ]

    assert "\n".join(map(str, added)) in TEXT_BLOCKS


@pytest.mark.parametrize(
    "key",
    [
        names.INSTANCE_TYPE,
        names.INSTANCE_FAMILY,
        names.INSTANCE_CATEGORY,
        names.INSTANCE_GENERATION,
    ],
)
def test_type_requirement_disables_type_defaults(key: str) -> None:
    defaults = replace_fields(load_example("general"), spec__labels={key: "5"}).defaulted_keys

    assert defaults == {names.OS, names.ARCH, names.CAPACITY_TYPE}


def test_catalog_description_matches_page() -> None:
    page = " ".join((tree.ROOT / "docs/reference/formats.md").read_text().split())

    assert f"offers {len(ec2_types())} of them in three zones" in page
    shares = {
        round(100 * price[names.SPOT] / price[names.ON_DEMAND])
        for instance_type in ec2_types()
        for zone in {offering.zone for offering in instance_type.offerings}
        for price in [
            {
                offering.capacity_type: offering.price_usd_per_h or 0.0
                for offering in instance_type.offerings
                if offering.zone == zone
            }
        ]
    }
    assert f"{min(shares)} to {max(shares)}% of on-demand" in page
    assert all(
        instance_type.price_book_for(names.SPOT).endswith(", spot assumed")
        for instance_type in ec2_types()
    )
