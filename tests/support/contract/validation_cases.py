"""Valid and invalid Provisioners and node templates; `validate` and servers must agree."""

from tests.support.model import provisioner_cases
from unmoor.model import names, validation
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.node_template import MAX_BLOCK_DEVICES

type Case = tuple[str, JSON]
"""A name, and the fields to add to a minimal spec."""

PROVISIONER: JSON = {"providerRef": {"name": "default"}}
TEMPLATE: JSON = {"subnetSelector": {"team": "a"}, "securityGroupSelector": {"team": "a"}}
TOO_LONG_NAME = "a" * 64
CAPACITY_TYPE = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["spot"]}


def _requirement(key: str = "team", operator: str = "In", *values: str) -> JSON:
    return {"requirements": [{"key": key, "operator": operator, "values": list(values)}]}


def _taint(key: str = "a", **parts: str) -> JSON:
    return {"taints": [{"key": key, **parts}]}


def _kubelet(**parts: object) -> JSON:
    return {"kubeletConfiguration": parts}


def _soft(signal: str = "memory.available", soft: str = "5%", grace: str = "1m") -> JSON:
    return _kubelet(evictionSoft={signal: soft}, evictionSoftGracePeriod={signal: grace})


def _device(**ebs: object) -> JSON:
    return {"blockDeviceMappings": [{"deviceName": "/dev/xvda", "ebs": ebs}]}


VALID_NODE_POOLS: list[Case] = [
    ("minimal", {}),
    ("emptiness", {"ttlSecondsAfterEmpty": 0}),
    ("emptiness without consolidation", {"ttlSecondsAfterEmpty": 3, "consolidation": {}}),
    (
        "emptiness with consolidation disabled",
        {"ttlSecondsAfterEmpty": 3, "consolidation": {"enabled": False}},
    ),
    ("consolidation", {"consolidation": {"enabled": True}}),
    ("expiration", {"ttlSecondsUntilExpired": 0, "ttlSecondsAfterEmpty": 9_223_372_036}),
    ("weight", {"weight": 100}),
    ("no limits", {"limits": {}}),
    ("limits", {"limits": {"resources": {"cpu": 10, "memory": "1.5Gi", "x/y": "1e3"}}}),
    ("labels", {"labels": {"team": "a", "example.com/team": "", names.ZONE: "a"}}),
    ("kops label", {"labels": {"kops.k8s.io/instancegroup": "a"}}),
    ("node-restriction label", {"labels": {"node-restriction.kubernetes.io/a": "b"}}),
    ("taints", {"taints": [{"key": "a", "value": "b", "effect": "NoExecute"}]}),
    ("taint without effect", _taint()),
    (
        "one taint key with two effects",
        {"taints": [{"key": "a", "effect": effect} for effect in ("", "NoExecute")]},
    ),
    (
        "taints in both lists",
        {
            "taints": [{"key": "a", "effect": "NoExecute"}],
            "startupTaints": [{"key": "a", "effect": "NoSchedule"}],
        },
    ),
    ("no requirements", {"requirements": []}),
    ("requirement", _requirement("team", "In", "a", "b")),
    ("requirement on a well-known label", {"requirements": [CAPACITY_TYPE]}),
    ("requirement on a deprecated label", _requirement("beta.kubernetes.io/arch", "In", "arm64")),
    ("requirement without values", _requirement("team", "Exists")),
    ("NotIn without values", _requirement("team", "NotIn")),
    ("Gt with leading zeros", _requirement(names.INSTANCE_CPU, "Gt", "007")),
    (
        "reserved",
        _kubelet(kubeReserved={"cpu": "100m", "pid": 5}, systemReserved={"memory": "1Gi"}),
    ),
    ("hard eviction", _kubelet(evictionHard={"memory.available": "5.5%", "pid.available": "10"})),
    ("eviction threshold of 100%", _kubelet(evictionHard={"nodefs.available": "100%"})),
    ("soft eviction", _soft()),
    ("image GC thresholds", _kubelet(imageGCHighThresholdPercent=5, imageGCLowThresholdPercent=5)),
    ("only the low image GC threshold", _kubelet(imageGCLowThresholdPercent=5)),
    ("pods", _kubelet(maxPods=0, podsPerCore=3, evictionMaxPodGracePeriod=0)),
    ("inline", {"providerRef": None, "provider": TEMPLATE}),
]
INVALID_NODE_POOLS: list[Case] = [
    ("negative emptiness TTL", {"ttlSecondsAfterEmpty": -1}),
    ("emptiness TTL overflows", {"ttlSecondsAfterEmpty": 9_223_372_037}),
    ("negative expiration TTL", {"ttlSecondsUntilExpired": -1}),
    ("expiration TTL overflows", {"ttlSecondsUntilExpired": 9_223_372_037}),
    (
        "emptiness and consolidation",
        {"ttlSecondsAfterEmpty": 3, "consolidation": {"enabled": True}},
    ),
    ("two templates", {"provider": TEMPLATE}),
    ("no template", {"providerRef": None}),
    ("nameless template", {"providerRef": {"name": ""}}),
    ("zero weight", {"weight": 0}),
    ("weight above 100", {"weight": 101}),
    ("limit is not a quantity", {"limits": {"resources": {"cpu": "lots"}}}),
    ("limit below zero", {"limits": {"resources": {"cpu": "-1"}}}),
    ("numeric limit below zero", {"limits": {"resources": {"cpu": -1}}}),
    ("provisioner-name label", {"labels": {names.PROVISIONER_NAME: "a"}}),
    ("label without a name", {"labels": {"example.com/": "a"}}),
    ("label key with a space", {"labels": {"two words": "a"}}),
    ("label with a long name", {"labels": {TOO_LONG_NAME: "a"}}),
    ("label value with a space", {"labels": {"team": "two words"}}),
    ("label with a long value", {"labels": {"team": TOO_LONG_NAME}}),
    ("label with a line break", {"labels": {"team": "a\n"}}),
    ("label in kubernetes.io", {"labels": {"kubernetes.io/mine": "a"}}),
    ("label in a k8s.io subdomain", {"labels": {"sub.domain.k8s.io/mine": "a"}}),
    ("label in karpenter.sh", {"labels": {"karpenter.sh/mine": "a"}}),
    ("label in a subdomain of an allowed domain", {"labels": {"sub.node.kubernetes.io/mine": "a"}}),
    ("hostname label", {"labels": {names.HOSTNAME: "a"}}),
    ("deprecated label", {"labels": {"beta.kubernetes.io/arch": "arm64"}}),
    ("labels", {"labels": {f"a{n}": "" for n in range(validation.MAX_LABELS + 1)}}),
    ("taint without key", _taint("")),
    ("taint key with a space", _taint("two words")),
    ("taint with a bad value", _taint(value="two words")),
    ("taint with a bad effect", _taint(effect="Never")),
    ("taint twice", {"taints": [{"key": "a"}, {"key": "b"}, {"key": "a", "effect": ""}]}),
    ("startup taint twice", {"startupTaints": [{"key": "a"}, {"key": "a", "value": "b"}]}),
    ("taint in both lists", {**_taint(), "startupTaints": [{"key": "a", "value": "b"}]}),
    ("taints", {"taints": [{"key": f"a{n}"} for n in range(validation.MAX_TAINTS + 1)]}),
    ("requirement on provisioner-name", _requirement(names.PROVISIONER_NAME, "In", "a")),
    ("requirement without key", _requirement("", "In", "a")),
    ("requirement key with a space", _requirement("two words", "In", "a")),
    ("requirement on kubernetes", _requirement("kubernetes.io/mine", "In", "a")),
    ("requirement on hostname", _requirement(names.HOSTNAME, "In", "a")),
    ("requirement on karpenter", _requirement("a.karpenter.sh/mine", "Exists")),
    ("unknown operator", _requirement("team", "Near", "a")),
    ("operator of a later API version", _requirement("team", "Gte", "1")),
    ("requirement with a bad value", _requirement("team", "In", "two words")),
    ("In with empty values", _requirement("team", "In")),
    ("In without values", {"requirements": [{"key": "team", "operator": "In"}]}),
    ("Gt with a non-integer", _requirement("team", "Gt", "many")),
    ("Gt with a negative value", _requirement("team", "Gt", "-1")),
    ("Lt with two values", _requirement("team", "Lt", "1", "2")),
    ("Lt without values", {"requirements": [{"key": "team", "operator": "Lt"}]}),
    (
        "requirements",
        {"requirements": [{"key": "a", "operator": "Exists"}] * (validation.MAX_REQUIREMENTS + 1)},
    ),
    ("reserved pods", _kubelet(kubeReserved={"pods": "1"})),
    ("unknown system-reserved resource", _kubelet(systemReserved={"cpu": "1", "gpu": "1"})),
    ("reserved below zero", _kubelet(kubeReserved={"cpu": "-1"})),
    ("reserved is not a quantity", _kubelet(systemReserved={"cpu": "lots"})),
    ("unknown eviction signal", _kubelet(evictionHard={"smoke": "5%"})),
    ("eviction threshold of 101%", _kubelet(evictionHard={"memory.available": "101%"})),
    ("eviction threshold of 100.5%", _kubelet(evictionHard={"memory.available": "100.5%"})),
    ("eviction below zero", _kubelet(evictionHard={"memory.available": "-1Mi"})),
    ("eviction threshold is not a quantity", _kubelet(evictionHard={"memory.available": "lots"})),
    ("unknown soft eviction signal", _soft("smoke")),
    ("soft eviction threshold of 200%", _soft(soft="200%")),
    ("soft grace period is not a duration", _soft(grace="soon")),
    ("negative soft grace period", _soft(grace="-1m")),
    ("soft eviction in days", _soft(grace="1d")),
    ("soft eviction without grace period", _kubelet(evictionSoft={"memory.available": "5%"})),
    (
        "grace period without soft eviction",
        _kubelet(evictionSoftGracePeriod={"memory.available": "1m"}),
    ),
    (
        "grace period for another signal",
        _kubelet(
            evictionSoft={"memory.available": "5%"},
            evictionSoftGracePeriod={"nodefs.available": "1m"},
        ),
    ),
    (
        "image GC low above high",
        _kubelet(imageGCHighThresholdPercent=4, imageGCLowThresholdPercent=5),
    ),
    ("image GC threshold above 100", _kubelet(imageGCHighThresholdPercent=101)),
    ("pods below zero", _kubelet(maxPods=-1)),
    ("grace below zero", _kubelet(evictionMaxPodGracePeriod=-1)),
]

T370_VALID: list[Case] = [
    *((f"T370: {name}", parts) for name, parts in provisioner_cases.ACCEPTED.items()),
    *(
        (f"T370: {name}", _kubelet(**parts))
        for name, parts in provisioner_cases.KUBELET_ACCEPTED.items()
    ),
]
"""Cases that the model's own tests check field by field."""
T370_INVALID: list[Case] = [
    *(
        (f"T370: {name}", parts)
        for name, (parts, _) in provisioner_cases.REJECTED.items()
        if name not in provisioner_cases.CODE_ONLY
    ),
    *(
        (f"T370: {name}", _kubelet(**parts))
        for name, (parts, _) in provisioner_cases.KUBELET_REJECTED.items()
    ),
]

WITH_LAUNCH_TEMPLATE: JSON = {"launchTemplate": "mine", "securityGroupSelector": None}
VALID_TEMPLATES: list[Case] = [
    ("minimal", {}),
    ("launch template", WITH_LAUNCH_TEMPLATE),
    (
        "launch template and nothing else",
        {**WITH_LAUNCH_TEMPLATE, "amiSelector": {}, "blockDeviceMappings": []},
    ),
    ("family", {"amiFamily": "Bottlerocket"}),
    ("custom image", {"amiFamily": "Custom", "amiSelector": {"aws-ids": "ami-123, ami-abc"}}),
    (
        "ids",
        {"subnetSelector": {"aws::ids": "subnet-1"}, "securityGroupSelector": {"aws-ids": "sg-1"}},
    ),
    ("options", {"metadataOptions": {"httpTokens": "optional", "httpPutResponseHopLimit": 64}}),
    ("volume", _device(volumeSize="20Gi", volumeType="gp3")),
    ("volume in bytes", _device(volumeSize=64_000_000_000_000)),
    ("volume from a snapshot", _device(snapshotID="snap-1")),
    ("tags", {"tags": {"team": "", "karpenter.sh/other": "a"}}),
]
INVALID_TEMPLATES: list[Case] = [
    ("no subnets", {"subnetSelector": None}),
    ("empty subnets", {"subnetSelector": {}}),
    ("no groups", {"securityGroupSelector": None}),
    ("empty groups", {"securityGroupSelector": {}}),
    ("tag without value", {"subnetSelector": {"team": ""}}),
    ("tag without key", {"securityGroupSelector": {"": "a"}}),
    ("ids and tags", {"subnetSelector": {"aws-ids": "subnet-1", "team": "a"}}),
    ("ids twice", {"amiSelector": {"aws-ids": "ami-1", "aws::ids": "ami-1"}}),
    ("ids of another kind", {"subnetSelector": {"aws-ids": "sg-1"}}),
    ("subnet ID among image IDs", {"amiSelector": {"aws::ids": "ami-1,subnet-1"}}),
    ("empty security group ID", {"securityGroupSelector": {"aws-ids": "sg-1,"}}),
    ("family", {"amiFamily": "Slackware"}),
    ("Custom family without selector", {"amiFamily": "Custom"}),
    ("Custom family with empty selector", {"amiFamily": "Custom", "amiSelector": {}}),
    *(
        (f"launch template and {name}", {**WITH_LAUNCH_TEMPLATE, name: value})
        for name, value in {
            "securityGroupSelector": {"team": "a"},
            "metadataOptions": {},
            "amiFamily": "AL2",
            "instanceProfile": "",
            "blockDeviceMappings": [{"deviceName": "a", "ebs": {"volumeSize": "1G"}}],
            "userData": "",
            "amiSelector": {"team": "a"},
        }.items()
    ),
    ("endpoint", {"metadataOptions": {"httpEndpoint": "open"}}),
    ("protocol", {"metadataOptions": {"httpProtocolIPv6": "open"}}),
    ("tokens", {"metadataOptions": {"httpTokens": "enabled"}}),
    ("hop limit of 0", {"metadataOptions": {"httpPutResponseHopLimit": 0}}),
    ("hop limit above 64", {"metadataOptions": {"httpPutResponseHopLimit": 65}}),
    ("device without deviceName", {"blockDeviceMappings": [{"ebs": {"volumeSize": "1G"}}]}),
    ("empty deviceName", {"blockDeviceMappings": [{"deviceName": "", "ebs": {}}]}),
    ("device without a volume", {"blockDeviceMappings": [{"deviceName": "a"}]}),
    ("volume without a size", _device()),
    ("empty snapshot ID", _device(snapshotID="")),
    ("unknown volume type", _device(volumeSize="1G", volumeType="floppy")),
    ("small volume", _device(volumeSize="999M")),
    ("large volume", _device(volumeSize="65T")),
    ("small volume in bytes", _device(volumeSize=5)),
    ("volume size is not a quantity", _device(volumeSize="lots")),
    (
        "volumes",
        {
            "blockDeviceMappings": [{"deviceName": "a", "ebs": {"snapshotID": "s"}}]
            * (MAX_BLOCK_DEVICES + 1)
        },
    ),
    ("tag without a key", {"tags": {"": "a"}}),
    ("provisioner-name tag", {"tags": {names.PROVISIONER_NAME: "a"}}),
    ("cluster tag", {"tags": {"kubernetes.io/cluster/mine": "owned"}}),
]
