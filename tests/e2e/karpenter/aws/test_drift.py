"""New images beside the AWS provider, which launches the NodeClaims that unmoor writes."""

from tests.support.e2e.aws_provider import BOTTLEROCKET, NEW_FAMILY, build_requirements
from tests.support.e2e.beside import is_drifted
from tests.support.e2e.karpenter import deployment, requirement
from unmoor.model import names

FAMILIES = {"key": names.INSTANCE_FAMILY, "operator": "Exists", "minValues": 3}
ZONE_ID, TENANCY = "topology.k8s.aws/zone-id", "karpenter.k8s.aws/instance-tenancy"
POOLS = {
    # name: the pool's requirements, fields of its node class, and the limits of its pod
    "min-values": ([FAMILIES], {}, {}),
    "zone-id": ([requirement(ZONE_ID, "use1-az1")], {}, {}),
    "dedicated": ([requirement(TENANCY, "dedicated")], {}, {}),
    "gpu": ([requirement(names.INSTANCE_CATEGORY, "g")], {}, {"nvidia.com/gpu": "1"}),
    "pod-eni": ([], {}, {names.POD_ENI: "1"}),
    "raid0": ([], {"instanceStorePolicy": "RAID0"}, {"ephemeral-storage": "80Gi"}),
    "bottlerocket": ([], {"amiSelectorTerms": [{"alias": BOTTLEROCKET}]}, {}),
}


def select_image(beside, node_class, alias):
    beside.patch("ec2nodeclass", node_class, {"spec": {"amiSelectorTerms": [{"alias": alias}]}})


def expect_replaced_by_unmoor(beside, pool, images, count):
    claims = beside.karpenter.live_claims(pool)
    assert [claim["status"]["imageID"] in images for claim in claims] == [True] * count, pool
    assert not any(map(is_drifted, claims)), pool
    assert beside.count_karpenters_claims(pool) == beside.count_evictions(pool) == count, pool
    assert beside.plane.get("deployment", pool)["status"]["readyReplicas"] == count, pool


def test_a_new_image_reaches_every_node_across_a_restart_of_the_provider(karpenter, beside):
    beside.configure({"unmoor.driftBakeTime": "10s"})
    karpenter.add_pool("web", requirement(names.INSTANCE_CPU, "2"))
    karpenter.deploy(deployment("web", pool="web", replicas=3))
    beside.cli("adopt", "nodepool/web")
    images = karpenter.account.publish_release("al2023@v20260201")

    select_image(beside, "web", "al2023@v20260201")
    beside.wait_for_phase(karpenter.claims("web"), "Succeeded")
    karpenter.restart()
    [status] = beside.read("rollout", "status", "--wait", "--timeout=280s")["pools"]

    assert status["counts"] == {"done": 3, "running": 0, "waiting": 0, "blocked": 0}
    expect_replaced_by_unmoor(beside, "web", images, 3)


def test_pools_with_special_requirements_roll(karpenter, beside):
    """They share a cluster, because one pool's nodes must not decide what another can launch."""
    for pool, (requirements, node_class, limits) in POOLS.items():
        karpenter.add_pool(pool, *requirements, node_class=node_class)
        workload = deployment(pool, pool=pool)
        workload["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] = limits
        karpenter.plane.create(workload)
    karpenter.wait("deployments", "--all", "--for=jsonpath={.status.readyReplicas}=1")
    karpenter.wait("nodeclaims", "--all", "--for=condition=Ready")
    beside.cli("adopt", *(f"nodepool/{pool}" for pool in POOLS))
    al2023, bottlerocket = "al2023@v20260301", "bottlerocket@v1.51.0"
    images = set().union(*map(karpenter.account.publish_release, (al2023, bottlerocket)))

    for pool in POOLS:
        select_image(beside, pool, bottlerocket if pool == "bottlerocket" else al2023)
    beside.read("rollout", "status", "--wait", "--timeout=280s")

    for pool in POOLS:
        expect_replaced_by_unmoor(beside, pool, images, 1)


def test_a_pool_moves_to_a_family_that_the_catalog_lacks(karpenter, beside):
    karpenter.add_pool("next")
    karpenter.deploy(deployment("next", pool="next"))
    beside.cli("adopt", "nodepool/next")
    old, family = karpenter.claims("next"), requirement(names.INSTANCE_FAMILY, NEW_FAMILY)

    beside.edit_template("next", requirements=build_requirements(family))

    beside.wait_for_phase(old, "Succeeded")
    expect_replaced_by_unmoor(beside, "next", {old[0]["status"]["imageID"]}, 1)
    [new] = karpenter.live_claims("next")
    assert new["metadata"]["labels"][names.INSTANCE_FAMILY] == NEW_FAMILY
