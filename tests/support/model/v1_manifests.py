"""NodePool, NodeClaim and EC2NodeClass manifests, and checks for both API servers."""

import pytest

CLASS_REF = {"group": "karpenter.k8s.aws", "kind": "EC2NodeClass", "name": "default"}
DISCOVERY = [{"tags": {"karpenter.sh/discovery": "demo"}}]
CONDITIONS = [
    {
        "type": "Ready",
        "status": "True",
        "reason": "Ready",
        "message": "",
        "observedGeneration": 1,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }
]


def _manifest(group, kind, name, spec):
    spec = {key: value for key, value in spec.items() if value is not None}
    return {"apiVersion": f"{group}/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def node_claim(name="default", **spec):
    spec = {"nodeClassRef": CLASS_REF, "requirements": []} | spec
    return _manifest("karpenter.sh", "NodeClaim", name, spec)


def node_pool(name="default", **spec):
    spec = {"template": {"spec": node_claim()["spec"]}} | spec
    return _manifest("karpenter.sh", "NodePool", name, spec)


def hashed_node_pool(name="default"):
    """A pool with the annotations that a running Karpenter adds, which ``adopt`` requires."""
    pool = node_pool(name)
    hashes = {"karpenter.sh/nodepool-hash": "1", "karpenter.sh/nodepool-hash-version": "v3"}
    pool["metadata"]["annotations"] = hashes
    return pool


def ec2_node_class(name="default", **spec):
    """A field that is None is left out."""
    defaults = {
        "role": "node",
        "amiSelectorTerms": [{"alias": "al2023@latest"}],
        "subnetSelectorTerms": DISCOVERY,
        "securityGroupSelectorTerms": DISCOVERY,
    }
    return _manifest("karpenter.k8s.aws", "EC2NodeClass", name, defaults | spec)


def _requirement(key, operator, *values, **more):
    return {"key": key, "operator": operator, "values": list(values), **more}


_TAINT = {"key": "a/b", "value": "c", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"}
_CLAIM_SPEC = {
    "nodeClassRef": CLASS_REF,
    "requirements": [
        _requirement("karpenter.k8s.aws/instance-cpu", "Lte", "16"),
        _requirement("karpenter.sh/capacity-type", "In", "spot", "reserved", minValues=2),
        _requirement("node-role.kubernetes.io/worker", "Exists"),
    ],
    "taints": [_TAINT],
    "startupTaints": [_TAINT | {"key": "starting"}],
    "expireAfter": "Never",
    "terminationGracePeriod": "1h30m",
}
_VOLUME = {"volumeSize": "100Gi", "snapshotID": "snap-1", "volumeInitializationRate": 100}
COMPLETE = [
    node_pool(
        "complete",
        template={
            "metadata": {"labels": {"team": "a"}, "annotations": {"a": "b c"}},
            "spec": _CLAIM_SPEC,
        },
        disruption={
            "consolidationPolicy": "Balanced",
            "consolidateAfter": "5m",
            "budgets": [
                {"nodes": "0", "schedule": "0 9 ? * mon-fri", "duration": "8h0m0s"},
                {"nodes": "100%", "reasons": ["Empty"]},
            ],
        },
        limits={"cpu": 1000, "nodes": "10"},
        weight=10,
    )
    | {
        "status": {
            "nodes": 3,
            "nodeClassObservedGeneration": 1,
            "resources": {"cpu": "12"},
            "conditions": CONDITIONS,
        }
    },
    node_claim("complete", **_CLAIM_SPEC, resources={"requests": {"pods": "2"}})
    | {
        "status": {
            "nodeName": "n1",
            "providerID": "aws:///a/i-1",
            "imageID": "ami-1",
            "capacity": {"cpu": "4"},
            "allocatable": {"cpu": "3920m"},
            "lastPodEventTime": "2026-01-01T00:00:00Z",
            "conditions": CONDITIONS,
        }
    },
    ec2_node_class(
        "complete",
        amiFamily="AL2023",
        amiSelectorTerms=[
            {"id": "ami-1"},
            {"name": "a-*", "owner": "self"},
            {"ssmParameter": "/a"},
        ],
        securityGroupSelectorTerms=[{"id": "sg-1"}, {"name": "nodes"}],
        kubelet={
            "maxPods": "vcpus * 8",
            "kubeReserved": {"memory": "11 * max_pods + 255"},
            "registryPullQPS": 10,
        },
        blockDeviceMappings=[{"deviceName": "/dev/xvda", "rootVolume": True, "ebs": _VOLUME}],
        metadataOptions={
            "httpEndpoint": "enabled",
            "httpProtocolIPv6": "enabled",
            "httpPutResponseHopLimit": 2,
            "httpTokens": "optional",
        },
        tags={"Name": "node"},
        instanceStorePolicy="RAID0",
        associatePublicIPAddress=False,
        ipPrefixCount=1,
        capacityReservationSelectorTerms=[{"id": "cr-1"}],
        networkInterfaces=[{"deviceIndex": 0}],
        placementGroupSelector={"name": "a"},
        connectionTracking={"udpTimeout": 30},
        cpuOptions={"nestedVirtualization": "enabled"},
    )
    | {
        "status": {
            "subnets": [{"id": "subnet-1", "zone": "a", "zoneID": "az1"}],
            "securityGroups": [{"id": "sg-1", "name": "nodes"}],
            "amis": [{"id": "ami-1", "name": "a", "deprecated": True, "requirements": []}],
            "instanceProfile": "demo_123",
            "capacityReservations": [{"id": "cr-1", "state": "active"}],
            "conditions": CONDITIONS,
        }
    },
]
"""Objects that use the optional fields. A server must store them unchanged."""

_ROOT = {"deviceName": "/dev/xvda", "rootVolume": True, "ebs": {"volumeSize": "20Gi"}}
INVALID = [
    (node_pool(disruption={"budgets": [{"nodes": "101%"}]}), "budgets[0].nodes"),
    (node_pool(disruption={"budgets": [{"schedule": "@daily"}]}), "require each other"),
    (node_pool(disruption={"consolidateAfter": "1d"}), "consolidateAfter"),
    (node_pool(replicas=1, weight=1), "cannot be combined with replicas"),
    (node_pool(replicas=1, limits={"cpu": 1}), "can only limit nodes"),
    (node_claim(nodeClassRef=CLASS_REF | {"group": "a/v1"}), "nodeClassRef.group"),
    (node_claim(requirements=[_requirement("karpenter.sh/x", "Exists")]), "your own domain"),
    (node_claim(requirements=[_requirement("a", "Gte", "x")]), "non-negative integer"),
    (node_claim(requirements=[_requirement("a", "In", "x", minValues=2)]), "number of values"),
    (ec2_node_class(instanceProfile="a"), "exactly one of role and instanceProfile"),
    (ec2_node_class(amiFamily="AL2"), "differs from the family"),
    (ec2_node_class(amiSelectorTerms=[{"id": "ami-1"}]), "required without an alias"),
    (ec2_node_class(amiSelectorTerms=[{"alias": "al2@v1"}, {"id": "ami-1"}]), "an alias cannot"),
    (ec2_node_class(amiSelectorTerms=[{"alias": "ubuntu@latest"}]), "alias"),
    (ec2_node_class(subnetSelectorTerms=[{}]), "the term is empty"),
    (ec2_node_class(securityGroupSelectorTerms=[{"id": "sg-1", "name": "a"}]), "term of its own"),
    (ec2_node_class(blockDeviceMappings=[_ROOT, _ROOT]), "more than one"),
    (ec2_node_class(tags={"karpenter.sh/nodepool": "a"}), "reserved"),
]
"""Objects that a server must reject, each with a part of the message."""


def check_server(create, patch, error):
    """Check pruning, defaults and validation. The functions return the stored object."""
    for obj in COMPLETE:
        create(obj)
        stored = patch(obj, {"status": obj["status"]}, "status")
        assert (stored["spec"], stored["status"]) == (obj["spec"], obj["status"])
    for obj, message in INVALID:
        with pytest.raises(error) as raised:
            create(obj)
        assert message in str(raised.value), raised.value

    pool = create(node_pool(replicas=1))
    assert pool["spec"]["template"]["spec"]["expireAfter"] == "720h"
    assert pool["spec"]["disruption"] == {
        "budgets": [{"nodes": "10%"}],
        "consolidateAfter": "0s",
        "consolidationPolicy": "WhenEmptyOrUnderutilized",
    }
    assert create(ec2_node_class())["spec"]["metadataOptions"]["httpPutResponseHopLimit"] == 1
    patch(pool, {"spec": {"replicas": 3}}, "scale")
    assert patch(pool, {}, "")["spec"]["replicas"] == 3
    with pytest.raises(error, match="cannot be added or removed"):
        patch(pool, {"spec": {"replicas": None}}, "")
    with pytest.raises(error, match="immutable"):
        patch(create(node_claim()), {"spec": {"expireAfter": "1h"}}, "")
