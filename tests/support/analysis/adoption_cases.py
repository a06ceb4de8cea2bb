"""For each rule on handovers, a cluster that breaks it and a similar one that does not."""

from tests.support.app.kubectl_dumps import node_with_claim, obj, pod, pool
from tests.support.app.v1_dumps import (
    SPOT_TO_SPOT,
    karpenter_deployment,
    node_pool,
    overlay,
    requirement,
)
from tests.support.devices import claim_template, device_class, pod_with_claim, resource_slice
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.gitops import LAST_APPLIED
from unmoor.model.handover import DEFAULT_BUDGET, ZERO_BUDGET
from unmoor.policy.modes.karpenter_lease import KarpenterStatus

ADOPTED = {names.ADOPTED: "true"}
AUTO_MODE = {"nodeClassRef": {"group": names.AUTO_MODE_GROUP, "kind": "NodeClass", "name": "a"}}
AZURE = {"nodeClassRef": {"group": "karpenter.azure.com", "kind": "AKSNodeClass", "name": "a"}}
FLUX = {"kustomize.toolkit.fluxcd.io/name": "pools"}
NO_LEASE = {"karpenter": KarpenterStatus("absent", "no Lease")}
STATIC_POOL = node_pool("other", replicas=0)
PROTECTED = {names.DO_NOT_DISRUPT: "true"}


def cluster(*others, template=None, annotations=None, spec=None, claim=None, **facts):
    """Return the objects and the facts of a cluster whose pool has one node with one pod."""
    main = pool(template)
    main["metadata"]["annotations"] = annotations
    main["spec"] |= spec or {}
    return [main, *node_with_claim("a", **(claim or {})), pod("web", "a"), *others], facts


def with_budgets(*budgets, **options):
    return cluster(spec={"disruption": {"budgets": list(budgets)}}, **options)


def adopted(**facts):
    return with_budgets(DEFAULT_BUDGET, ZERO_BUDGET, annotations=ADOPTED, **facts)


def settings(key, value):
    return obj("ConfigMap", CONFIG_MAP_NAME, {"namespace": NAMESPACE}, data={key: value})


def with_volume(key):
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": ["a"]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    bound = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    return cluster(
        pod("db", "a", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]),
        obj("PersistentVolumeClaim", "data", bound, spec={"volumeName": "pv"}),
        obj("PersistentVolume", "pv", spec={"local": {"path": "/d"}, "nodeAffinity": affinity}),
    )


def with_template(**pod_spec):
    member = pod("db-0", "a")
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "db", "uid": "ReplicaSet-db"}
    member["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    template = {"spec": {"containers": member["spec"]["containers"], **pod_spec}}
    return cluster(member, obj("ReplicaSet", "db", spec={"template": template}))


def with_replicas(count, capacity_type=names.SPOT, zones=("eu-west-1a", "eu-west-1b")):
    objects, facts = with_template()
    main, node, *_, member, replica_set = objects
    main["spec"]["template"]["spec"]["requirements"] = [requirement(names.ZONE, *zones)]
    node["metadata"]["labels"][names.CAPACITY_TYPE] = capacity_type
    replica_set["spec"]["replicas"] = count
    for index in range(1, count):
        name = f"db-{index}"
        objects.append(member | {"metadata": member["metadata"] | {"name": name, "uid": name}})
    return objects, facts


def with_missing_replicas(count):
    objects, facts = with_template()
    objects[-1]["spec"]["replicas"] = 1 + count
    return objects, facts


def with_surge(value, **options):
    def owned_by(kind):
        owner = {"apiVersion": "apps/v1", "kind": kind, "name": "api", "uid": f"{kind}-api"}
        return {"labels": labels, "ownerReferences": [owner | {"controller": True}]}

    labels = {"app": "api", names.POD_TEMPLATE_HASH: "1"}
    member = pod("api-0", "a", {names.SURGE: value})
    member["metadata"] |= owned_by("ReplicaSet")
    spec = {"replicas": 1, "selector": {"matchLabels": labels}}
    replica_set = obj("ReplicaSet", "api", owned_by("Deployment"), spec=spec)
    deployment = obj("Deployment", "api", spec=spec | {"selector": {"matchLabels": {"app": "api"}}})
    return cluster(member, replica_set, deployment, **options)


def with_unknown_type():
    objects, facts = cluster()
    for item in objects[1:3]:
        item["metadata"]["labels"] = item["metadata"]["labels"] | {names.INSTANCE_TYPE: "own.big"}
    return objects, facts


def with_spot(reported, capacity_type=names.SPOT):
    allowed = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [capacity_type]}
    return cluster(template={"requirements": [allowed]}, spot_prices=reported)


def retired(annotations=None, **facts):
    """The pool may launch nothing more, and pool "new" has no limits."""
    new = pool(budgets=[DEFAULT_BUDGET, ZERO_BUDGET] if annotations else [])
    new["metadata"] |= {"name": "new", "uid": "new", "annotations": annotations}
    return cluster(new, spec={"limits": {"nodes": "0"}, "weight": 50}, **facts)


def retired_with_ready(*pool_names):
    """Karpenter has written the status of only these pools."""
    objects, facts = retired(ADOPTED)
    for item in objects:
        if item["kind"] == "NodePool":
            is_ready = item["metadata"]["name"] in pool_names
            item["status"] = {
                "conditions": [{"type": "Ready", "status": "True"}] if is_ready else []
            }
    return objects, facts


def with_outgrown_node(cpu_limit):
    """Node b has 2 cores, but the pool now allows only types with 8."""
    small = node_with_claim("b")
    for item in small:
        item["metadata"]["labels"] = item["metadata"]["labels"] | {names.INSTANCE_TYPE: "m5.large"}
    for field in ("capacity", "allocatable"):
        small[0]["status"][field] = small[0]["status"][field] | {"cpu": "2"}
    only_large = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.2xlarge"]}
    template = {"requirements": [only_large]}
    return cluster(*small, pod("api", "b"), template=template, spec={"limits": {"cpu": cpu_limit}})


LARGE = pod("large", "a", cpu="6")
WITHOUT_CLAIM = node_with_claim("b")[0]
BATCH = pod("job", "a", schedulerName="volcano")
KEPT = (BATCH, pod("kept", "a", PROTECTED))


def stored(*annotations):
    """Return a cluster whose pool an API server has stored with these annotations."""
    objects, facts = cluster(annotations=dict.fromkeys(annotations, "1"))
    objects[0]["metadata"]["resourceVersion"] = "7"
    return objects, facts


CASES = [
    ("adopt-pool-unserved", stored(), stored(*names.KARPENTER_POOL_HASHES)),
    ("handover-unserved", adopted(has_controller=False), adopted(has_controller=True)),
    ("handover-unserved", adopted(has_controller=False), adopted()),
    ("handover-incomplete", with_budgets(ZERO_BUDGET), with_budgets({"nodes": "0"})),
    ("handover-incomplete", cluster(annotations=ADOPTED), adopted()),
    ("handover-incomplete", with_budgets(ZERO_BUDGET, annotations={names.ADOPTED: "1"}), adopted()),
    ("handover-without-budget", with_budgets(ZERO_BUDGET, annotations=ADOPTED), adopted()),
    ("adopt-karpenter-too-old", cluster(serves_v1beta1=True), cluster(serves_v1beta1=False)),
    ("adopt-karpenter-too-old", cluster(annotations={names.KUBELET_COMPATIBILITY: ""}), cluster()),
    ("adopt-auto-mode", cluster(template=AUTO_MODE), cluster()),
    ("adopt-pool-unsupported", cluster(template={"newField": 1}), cluster()),
    ("adopt-pool-unsupported", with_budgets({"nodes": "x"}), with_budgets({"nodes": "1"})),
    (
        "adopt-pod-keeps-node",
        cluster(BATCH),
        cluster(BATCH, settings("unmoor.equivalentSchedulers", "volcano")),
    ),
    ("adopt-pod-keeps-node", cluster(BATCH), cluster(BATCH, spec={"replicas": 1})),
    (
        "adopt-pod-keeps-node",
        cluster(*KEPT, claim={"terminationGracePeriod": "1h"}),
        cluster(*KEPT),
    ),
    (
        "adopt-pod-keeps-node",
        cluster(pod("old", "a", {names.DO_NOT_EVICT: "true"})),
        cluster(pod("new", "a", PROTECTED)),
    ),
    ("adopt-pod-keeps-node", cluster(pod("gpu", "a", resourceClaims=[{"name": "a"}])), cluster()),
    ("adopt-surge-keeps-node", with_surge("true"), with_surge("best-effort")),
    (
        "adopt-surge-keeps-node",
        with_surge("true"),
        with_surge("true", claim={"terminationGracePeriod": "1h"}),
    ),
    ("adopt-floor-keeps-node", with_missing_replicas(2), with_missing_replicas(0)),
    ("adopt-work-delays-node", cluster(pod("step", "a", restartPolicy="Never")), cluster()),
    ("adopt-pod-keeps-node", with_template(schedulingGates=[{"name": "a"}]), with_template()),
    ("adopt-pod-keeps-node", with_volume(names.HOSTNAME), with_volume(names.ZONE)),
    (
        "adopt-claims-pending",
        cluster(device_class(), claim_template(), resource_slice("a"), *pod_with_claim("gpu", "a")),
        cluster(),
    ),
    (
        "adopt-limit-reached",
        cluster(LARGE, spec={"limits": {"cpu": "15"}}),
        cluster(LARGE, spec={"limits": {"cpu": "16"}}),
    ),
    (
        "adopt-limit-reached",
        cluster(spec={"limits": {"cpu": "8"}}),
        cluster(spec={"limits": {"cpu": "12"}}),
    ),
    (
        "adopt-limit-reached",
        cluster(LARGE, WITHOUT_CLAIM, pod("full", "b", cpu="6"), spec={"limits": {"cpu": "16"}}),
        cluster(LARGE, WITHOUT_CLAIM, pod("full", "b", cpu="6"), spec={"limits": {"cpu": "24"}}),
    ),
    ("adopt-limit-reached", retired(), retired(ADOPTED)),
    ("adopt-limit-reached", retired_with_ready("main"), retired_with_ready("main", "new")),
    ("adopt-limit-reached", retired(), retired(adopting=frozenset({"main", "new"}))),
    (
        "adopt-limit-reached",
        cluster(spec={"limits": {"nodes": "1"}}),
        cluster(spec={"limits": {"nodes": "2"}}),
    ),
    ("adopt-no-controller", cluster(has_controller=False), cluster(has_controller=True)),
    (
        "adopt-no-karpenter-lease",
        cluster(**NO_LEASE),
        cluster(settings("unmoor.requireKarpenterLease", "false"), **NO_LEASE),
    ),
    ("adopt-disruption-held", cluster(annotations={names.PAUSED: "true"}), cluster()),
    ("adopt-disruption-held", cluster(annotations={names.OBSERVE: "true"}), cluster()),
    *(
        ("adopt-disruption-held", cluster(settings(key, value)), cluster())
        for key, value in (
            ("unmoor.paused", "true"),
            ("unmoor.observe", "drift"),
            ("unmoor.applyOnly", "true"),
            ("featureGates.driftEnabled", "false"),
        )
    ),
    (
        "adopt-no-deletion-costs",
        cluster(pod("ranked", "a", {names.POD_DELETION_COST: "-1"})),
        cluster(pod("cheap", "a", {names.POD_DELETION_COST: "-1000"})),
    ),
    (
        "adopt-larger-pods",
        with_template(containers=pod("db-0", "a", cpu="2")["spec"]["containers"]),
        with_template(),
    ),
    ("adopt-spot-zones", with_replicas(2), with_replicas(1)),
    ("adopt-spot-zones", with_replicas(2), with_replicas(2, names.ON_DEMAND)),
    ("adopt-spot-zones", with_replicas(2), with_replicas(2, zones=["eu-west-1a"])),
    ("adopt-small-pool", cluster(*node_with_claim("b")), cluster()),
    ("adopt-no-prices", cluster(template=AZURE), cluster()),
    ("adopt-no-prices", cluster(template=AZURE), cluster(template=AZURE, has_price_list=True)),
    ("adopt-no-prices", with_unknown_type(), cluster()),
    (
        "adopt-option-overridden",
        cluster(karpenter_deployment(SPOT_TO_SPOT), settings("unmoor.spotToSpot", "false")),
        cluster(karpenter_deployment(SPOT_TO_SPOT), settings("unmoor.spotToSpot", "true")),
    ),
    (
        "adopt-option-ignored",
        cluster(karpenter_deployment({"FEATURE_GATES": "PredictionEnabled=true"})),
        cluster(karpenter_deployment({"FEATURE_GATES": "PredictionEnabled=false"})),
    ),
    (
        "adopt-option-ignored",
        cluster(karpenter_deployment({"SCHEDULER_CONFIG": "podTopologySpread: {}"})),
        cluster(karpenter_deployment({"SCHEDULER_CONFIG": None}, envFrom=[{}])),
    ),
    (
        "adopt-types-unknown",
        cluster(template={"requirements": [requirement(names.INSTANCE_FAMILY, "r99g")]}),
        cluster(template={"requirements": [requirement(names.INSTANCE_FAMILY, "r8g")]}),
    ),
    (
        "adopt-overlay-prices",
        cluster(STATIC_POOL, overlay("o", requirement(names.NODE_POOL, "other"), price="1")),
        cluster(STATIC_POOL, overlay("o", requirement(names.ARCH, "arm64"), price="1")),
    ),
    ("adopt-spot-prices-estimated", with_spot("estimated: blocked"), with_spot("real")),
    ("adopt-spot-prices-estimated", with_spot(""), with_spot("", names.ON_DEMAND)),
    ("adopt-value-ignored", cluster(template={"resources": {"requests": {"cpu": "1"}}}), cluster()),
    (
        "adopt-gitops",
        cluster(annotations={LAST_APPLIED: '{"spec":{"disruption":{"budgets":[]}}}'}),
        cluster(annotations={LAST_APPLIED: '{"spec":{"disruption":{}}}'}),
    ),
    (
        "adopt-gitops",
        cluster(annotations=FLUX),
        cluster(annotations=FLUX | {LAST_APPLIED: f'{{"{names.ADOPTED}": "true"}}'}),
    ),
]
