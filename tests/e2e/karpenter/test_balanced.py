"""With the policy Balanced, the model removes the same nodes as real Karpenter.

The cases lie just above and below the threshold. They would come out differently if nodes had no
cost of their own, had it only in the pool's total or once in a command, or if DaemonSet pods
counted.
"""

import asyncio
import json
import re
from typing import NamedTuple

import pytest

from tests.support.builders import pod_manifest
from tests.support.e2e.karpenter import conditions, deployment, node_claim, node_pool
from tests.support.e2e.random_clusters import real_runs
from unmoor.model import names
from unmoor.sim import virtual_time
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.loader import SnapshotOptions, from_files

pytestmark = pytest.mark.timeout(1200)

BALANCED = {"consolidationPolicy": "Balanced", "budgets": [{"nodes": "100%"}]}
PROTECTED = {names.DO_NOT_DISRUPT: names.TRUE}
COSTLY = {"controller.kubernetes.io/pod-deletion-cost": str(2**28)}
"""Such a pod counts three times."""
THRESHOLD = 0.5
MODEL_S = 600.0
"""A simulated instance can take minutes to terminate."""


class Case(NamedTuple):
    """A pool of m5.large nodes, each given as the CPU requests of its pods.

    Only the ``candidates`` may be disrupted. A replacement may also have the ``other_type``.
    """

    candidates: list[list[str]]
    others: list[list[str]]
    score: float
    other_type: str = "m5.large"
    annotations: dict[str, str] | None = None


CASES = {
    "delete-above": Case([["10m"] * 6], [["10m"]] * 2, 0.52),
    "delete-below": Case([["10m"] * 8], [["10m"]] * 2, 0.48),
    "costly-above": Case([["10m"] * 2], [["10m"]] * 2, 0.52, annotations=COSTLY),
    "costly-below": Case([["10m"] * 3], [["10m"]] * 2, 0.47, annotations=COSTLY),
    "replace-above": Case([["1500m"]], [["100m"] * 7], 0.51, "c6a.large"),
    "replace-below": Case([["1500m"]], [["100m"] * 6], 0.46, "c6a.large"),
    "merge-above": Case([["1200m"]] * 2, [["100m"] * 10], 0.51, "c6a.xlarge"),
    "merge-below": Case([["1200m"]] * 2, [["100m"] * 9], 0.47, "c6a.xlarge"),
}


def list_candidates(name):
    return {f"{name}-{index}" for index in range(len(CASES[name].candidates))}


def build_pods(name, claims):
    case = CASES[name]
    for index, requests in enumerate((*case.candidates, *case.others)):
        annotations = case.annotations if index < len(case.candidates) else None
        node = claims[f"{name}-{index}"]["status"]["nodeName"]
        for number, cpu in enumerate(requests):
            spec = deployment(name, pool=name, cpu=cpu, nodeName=node)["spec"]["template"]["spec"]
            yield pod_manifest(f"{name}-{index}-{number}", {"annotations": annotations}, **spec)


@pytest.fixture(scope="module")
def dump(karpenter):
    """Create all cases with protected nodes, and return the dump of the cluster."""
    plane, agent = karpenter.plane, deployment("agent", pool="", cpu="10m", nodeSelector={})
    del agent["spec"]["replicas"]
    plane.create(agent | {"kind": "DaemonSet"})
    karpenter.create_pool(node_pool("unused"))
    for name, case in CASES.items():
        types = sorted({"m5.large", case.other_type})
        pool = karpenter.create_pool(node_pool(name, types=types, disruption=BALANCED))
        count = len(case.candidates) + len(case.others)
        plane.create(*(node_claim(f"{name}-{i}", pool, **PROTECTED) for i in range(count)))

    def get_consolidatable_claims():
        claims = {claim["metadata"]["name"]: claim for claim in plane.get("nodeclaims")["items"]}
        is_done = all(conditions(c).get("Consolidatable") == "True" for c in claims.values())
        return is_done and claims

    claims = karpenter.until("consolidatable NodeClaims", get_consolidatable_claims)
    plane.create(*(pod for name in CASES for pod in build_pods(name, claims)))
    karpenter.until(
        "ready pods",
        lambda: all(conditions(pod).get("Ready") == "True" for pod in plane.get("pods")["items"]),
    )
    return real_runs.dump(karpenter)


def run_real(karpenter, name):
    """Return the candidates that real Karpenter removes, and protect the pool again."""

    def list_claims():
        return {claim["metadata"]["name"]: claim for claim in karpenter.claims(name)}

    async def wait_for_decision():
        async def never_gives_up():
            return False

        for attempt in (1, 2):  # The first pass may have begun before the change.
            # Karpenter repeats a search that found nothing only if a pool or a pod has changed.
            patch = json.dumps({"spec": {"weight": attempt}})
            karpenter.plane.kubectl("patch", "nodepool/unused", "--type=merge", f"--patch={patch}")
            await real_runs.wait_for_empty_pass(karpenter, never_gives_up)

    claims, candidates = list_claims(), list_candidates(name)
    nodes = (f"node/{claims[claim]['status']['nodeName']}" for claim in candidates)
    objects = (*(f"nodeclaim/{claim}" for claim in candidates), *nodes)
    karpenter.plane.kubectl("annotate", *objects, f"{names.DO_NOT_DISRUPT}-")
    asyncio.run(wait_for_decision())
    if CASES[name].score >= THRESHOLD:
        karpenter.until("removal of the candidates", lambda: candidates.isdisjoint(list_claims()))
    left = {n for n, claim in list_claims().items() if "deletionTimestamp" not in claim["metadata"]}
    protection = (f"{names.DO_NOT_DISRUPT}=true", f"--selector={names.NODE_POOL}={name}")
    karpenter.plane.kubectl("annotate", "nodes", *protection, "--overwrite", check=False)
    return candidates - left


async def run_model(dump, name, path):
    """Return the candidates that the model removes from the same cluster."""
    document, candidates = json.loads(dump), list_candidates(name)
    claims = (i for i in document["items"] if i["kind"] == "NodeClaim")
    nodes = {c["status"]["nodeName"] for c in claims if c["metadata"]["name"] in candidates}
    for item in document["items"]:
        if item["metadata"]["name"] in candidates | nodes:
            item["metadata"].get("annotations", {}).pop(names.DO_NOT_DISRUPT, None)
    path.write_text(json.dumps(document))
    snapshot = from_files([path], SnapshotOptions(keeps_raw=True))
    async with Restored(snapshot, mode="karpenter") as env:
        await (model := env.karpenter()).start()
        await asyncio.sleep(MODEL_S)
        model.raise_if_crashed()
        await model.stop()
        return {claim for claim in candidates if env.ctx.store.node_claim(claim) is None}


@pytest.mark.parametrize("name", CASES)
def test_the_model_and_karpenter_agree_on_both_sides_of_the_threshold(
    karpenter, dump, name, tmp_path
):
    expected = list_candidates(name) if CASES[name].score >= THRESHOLD else set()

    real = run_real(karpenter, name)
    model = virtual_time.run(run_model(dump, name, tmp_path / "dump.json"))

    assert (real, model) == (expected, expected)
    if expected:
        events = karpenter.plane.get("events", "--field-selector=reason=ConsolidationApproved")
        own = (e["message"] for e in events["items"] if name in e["involvedObject"]["name"])
        assert {float(re.search(r"score ([\d.]+)", text)[1]) for text in own} == {CASES[name].score}
