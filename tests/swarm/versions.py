"""Runs a swarm scenario on karpenter.sh/v1.

Scenarios and user actions are written for v1alpha5, and translated here as a user would translate
them. unmoor's own conversion is not used, so that a bug in it cannot hide.
"""

import json
from collections.abc import Iterable, Mapping
from random import Random

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest

CLASS_REF = fixtures.NODE_CLASS_REF
NODE_CLASS = fixtures.node_class("swarm")
_ON_DEMAND = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]}
"""A Provisioner has this requirement by default, and a NodePool does not."""


def draw_api(seed: int) -> KarpenterApi:
    """Half of the seeds run on v1."""
    return Random(f"swarm/api/{seed}").choice((KarpenterApi.V1, KarpenterApi.V1ALPHA5))


def draw_grace_periods(seed: int, pools: Iterable[str]) -> dict[str, str]:
    """Give a third of the pools a ``terminationGracePeriod``, which only v1 has."""
    rng = Random(f"swarm/grace periods/{seed}")
    drawn = {name: rng.choice(("2m", "10m", "", "", "", "")) for name in pools}
    return {name: period for name, period in drawn.items() if period}


def translate(manifest: Manifest, grace_periods: Mapping[str, str] = {}) -> Manifest:
    """Return the v1 form of a Provisioner or Machine, or of a workload that selects a pool."""
    ref, body = manifest
    body = json.loads(json.dumps(body).replace(names.PROVISIONER_NAME, names.NODE_POOL))
    meta = {key: value for key, value in body["metadata"].items() if key != "name"}
    period = grace_periods.get(meta.get("labels", {}).get(names.NODE_POOL, ref.name))
    common = {"nodeClassRef": CLASS_REF} | ({"terminationGracePeriod": period} if period else {})
    if ref.kind == kinds.MACHINES.kind:
        spec = {key: value for key, value in body["spec"].items() if key != "machineTemplateRef"}
        spec |= common
        return fixtures.manifest(kinds.NODE_CLAIMS, ref.name, spec, **meta)
    if ref.kind != kinds.PROVISIONERS.kind:
        return ref, body
    spec = translate_spec({"requirements": [], **body["spec"]})
    spec["template"]["spec"] = common | {"expireAfter": "Never"} | (spec["template"]["spec"])
    budgets = json.loads(meta.get("annotations", {}).pop(names.BUDGETS, '[{"nodes": "100%"}]'))
    defaults = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "Never", "budgets": budgets}
    spec["disruption"] = defaults | spec["disruption"]
    return fixtures.manifest(kinds.NODE_POOLS, ref.name, spec, **meta)


def translate_spec(old: JSON) -> JSON:
    """Return the fields of a NodePool's spec that stand for these fields of a Provisioner's."""
    claim: JSON = {key: old[key] for key in ("taints",) if key in old}
    if "requirements" in old:
        claim["requirements"] = [*old["requirements"], _ON_DEMAND]
    if "ttlSecondsUntilExpired" in old:
        claim["expireAfter"] = f"{old['ttlSecondsUntilExpired']}s"
    disruption = {}
    if "ttlSecondsAfterEmpty" in old:
        disruption = {"consolidateAfter": f"{old['ttlSecondsAfterEmpty']}s"}
    if "consolidation" in old:
        disruption = {"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "0s"}
    metadata = {key: old[key] for key in ("labels", "annotations") if key in old}
    spec: JSON = {"template": {"metadata": metadata, "spec": claim}, "disruption": disruption}
    if "limits" in old:
        spec["limits"] = old["limits"]["resources"]
    return spec | {key: old[key] for key in ("weight",) if key in old}
