"""With default settings, the real kube-scheduler places new pods as it does without unmoor.

The control is a twin of each Deployment that tolerates the soft taints and avoids the leaving node.
"""

from tests.support.e2e.karpenter import deployment, node_pool, requirement
from unmoor.model import names

POOL, TYPE, OLD_TYPE = "mixed", "c6a.xlarge", "c6a.2xlarge"
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
SOFT_KEYS = {names.LESS_PREFERRED, names.SOFT_TAINT}
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
REPLICAS = len(ZONES)


def spread(key):
    def build(selector):
        soft = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway"}
        return {"topologySpreadConstraints": [soft | selector]}

    return build


def keep_apart(selector):
    term = {"weight": 100, "podAffinityTerm": {"topologyKey": names.HOSTNAME} | selector}
    return {"affinity": {"podAntiAffinity": {PREFERRED: [term]}}}


def prefer_on_demand(_selector):
    preference = {"matchExpressions": [requirement(names.CAPACITY_TYPE, names.ON_DEMAND)]}
    return {"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 100, "preference": preference}]}}}


def count_domains(key):
    return lambda hosts: len({labels[key] for labels in hosts})


def count_on_demand(hosts):
    return sum(labels[names.CAPACITY_TYPE] == names.ON_DEMAND for labels in hosts)


PREFERENCES = {
    "zones": (spread(names.ZONE), count_domains(names.ZONE)),
    "hosts": (spread(names.HOSTNAME), count_domains(names.HOSTNAME)),
    "apart": (keep_apart, count_domains(names.HOSTNAME)),
    "on-demand": (prefer_on_demand, count_on_demand),
}
"""Each preference, and a measure that is ``REPLICAS`` if it was met."""


def set_types(beside, *types):
    requirements = [
        requirement(names.INSTANCE_TYPE, *types),
        requirement(names.CAPACITY_TYPE, names.ON_DEMAND, names.SPOT),
    ]
    beside.patch("nodepool", POOL, {"spec": {"template": {"spec": {"requirements": requirements}}}})


def create_nodes(beside):
    """Create an on-demand node in each zone, a spot node, and a large node that has drifted.

    The large one would attract new pods. It stays, because its pod selects its instance type.
    """
    beside.karpenter.create_pool(node_pool(POOL, disruption={"consolidateAfter": "1h"}))
    set_types(beside, TYPE, OLD_TYPE)
    shapes = [(TYPE, names.ON_DEMAND, zone) for zone in ZONES]
    shapes += [(TYPE, names.SPOT, ZONES[0]), (OLD_TYPE, names.ON_DEMAND, ZONES[1])]
    for index, shape in enumerate(shapes):
        keys = (names.INSTANCE_TYPE, names.CAPACITY_TYPE, names.ZONE)
        selector = {names.NODE_POOL: POOL, **dict(zip(keys, shape, strict=True))}
        beside.karpenter.deploy(deployment(f"fixed-{index}", pool=POOL, nodeSelector=selector))
    beside.cli("adopt", f"nodepool/{POOL}")
    set_types(beside, TYPE)


def list_tainted_types(beside):
    return sorted(
        node["metadata"]["labels"][names.INSTANCE_TYPE]
        for node in beside.nodes(POOL)
        if SOFT_KEYS & {taint["key"] for taint in node["spec"].get("taints", ())}
    )


def place(beside, name, build, *, is_twin=False):
    """Return the labels of the node of each replica of a new Deployment."""
    spec = build({"labelSelector": {"matchLabels": {"app": name}}})
    if is_twin:
        spec["tolerations"] = [{"key": key, "operator": "Exists"} for key in sorted(SOFT_KEYS)]
        spec["nodeSelector"] = {names.NODE_POOL: POOL, names.INSTANCE_TYPE: TYPE}
    beside.karpenter.deploy(deployment(name, pool=POOL, replicas=REPLICAS, cpu="10m", **spec))
    labels = {node["metadata"]["name"]: node["metadata"]["labels"] for node in beside.nodes(POOL)}
    pods = beside.plane.get("pods", f"--selector=app={name}")["items"]
    return [labels[pod["spec"]["nodeName"]] for pod in pods]


def test_preferences_hold_by_default_and_the_ranking_overrides_them(beside):
    beside.configure()
    create_nodes(beside)
    beside.until("the taints of the drifted node", lambda: list_tainted_types(beside))

    for name, (build, measure) in PREFERENCES.items():
        hosts = place(beside, name, build)
        twin = place(beside, f"{name}-twin", build, is_twin=True)
        assert (measure(hosts), measure(twin)) == (REPLICAS, REPLICAS), name
        assert {labels[names.INSTANCE_TYPE] for labels in hosts} == {TYPE}, name
    assert list_tainted_types(beside) == [OLD_TYPE]

    beside.patch("nodepool", POOL, {"metadata": {"annotations": {names.SOFT_TAINTS: "true"}}})
    # While a node has two soft taints, kube-scheduler gives a single one only half of its weight.
    beside.plane.kubectl("delete", "deployment", "fixed-4")
    beside.until(
        "the removal of the drifted node", lambda: len(beside.nodes(POOL)) == len(ZONES) + 1
    )
    # One on-demand node stays in the first rank, so that it has two zones.
    beside.until("the ranking", lambda: list_tainted_types(beside) == [TYPE] * (len(ZONES) - 1))
    build, measure = PREFERENCES["zones"]
    assert measure(place(beside, "ranked", build)) < REPLICAS
    assert "ranking-overrides" in beside.cli("check", "--fail-on=never")
