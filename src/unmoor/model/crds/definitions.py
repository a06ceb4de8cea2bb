"""The CustomResourceDefinitions that unmoor installs.

The API server prunes fields that are missing here, so change a schema together with the struct that
reads it. A test compares the two.
"""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.crds import schema, validation_rules
from unmoor.model.disruption import DisruptionPhase, ExclusionReason
from unmoor.model.karpenter.provisioner import ACTIVE, MAX_TTL_S

CONDITION_PATH = '.status.conditions[?(@.type=="%s")].status'


def provisioner_crd() -> JSON:
    """Return the CRD of ``karpenter.sh/v1alpha5`` Provisioner."""
    spec = schema.object_type(
        annotations=schema.map_type(schema.string(), "Put on every node."),
        labels=schema.map_type(
            schema.string(), "Put on every node; each is a requirement as well."
        ),
        taints=schema.taints("Put on every node; pods must tolerate them."),
        startupTaints=schema.taints("Put on every new node and removed by someone else."),
        requirements=schema.requirements(
            "What the nodes must be, as requirements on their labels."
        ),
        kubeletConfiguration=schema.kubelet("Arguments of the kubelet."),
        provider=schema.free_form(
            "Deprecated: the node template, written in place. See providerRef."
        ),
        providerRef=schema.reference("The node template."),
        ttlSecondsAfterEmpty=schema.integer(
            "Seconds after which an empty node goes; unset: it stays. Not with consolidation.",
            minimum=0,
            maximum=MAX_TTL_S,
        ),
        ttlSecondsUntilExpired=schema.integer(
            "Seconds after which a node goes; unset: it stays.", minimum=0, maximum=MAX_TTL_S
        ),
        limits=schema.object_type(
            "How much capacity all nodes together may have. A machine that is not launched yet "
            "counts as the largest that it may become.",
            resources=schema.quantities("By resource, as in cpu; what is not named has no limit."),
        ),
        weight=schema.integer(
            "Provisioners with a higher weight are tried first.", bits=32, minimum=1, maximum=100
        ),
        consolidation=schema.object_type(
            "Whether nodes are removed or replaced when that is cheaper.", enabled=schema.boolean()
        ),
    )
    status = schema.object_type(
        resources=schema.quantities("The capacity of all nodes together."),
        lastScaleTime=schema.time(),
        conditions=schema.conditions(),
    )
    return schema.definition(
        f"{names.KARPENTER_GROUP}/v1alpha5",
        "Provisioner",
        schema=schema.schema(
            "Which nodes there may be, and when they may go.",
            validation_rules.add_provisioner_rules(spec),
            status,
        ),
        columns=[
            schema.column("Template", ".spec.providerRef.name"),
            schema.column("Weight", ".spec.weight", kind="integer", wide=True),
            schema.column("Active", CONDITION_PATH % ACTIVE),
            schema.column("Age", ".metadata.creationTimestamp", kind="date"),
        ],
    )


def machine_crd() -> JSON:
    """Return the CRD of ``karpenter.sh/v1alpha5`` Machine."""
    spec = schema.object_type(
        taints=schema.taints("Put on the node."),
        startupTaints=schema.taints("Put on the new node and removed by someone else."),
        requirements=schema.requirements("What the instance must be."),
        resources=schema.object_type(
            "What the node must have room for.", requests=schema.quantities()
        ),
        kubelet=schema.kubelet("Arguments of the kubelet."),
        machineTemplateRef=schema.reference("The node template."),
    )
    status = schema.object_type(
        nodeName=schema.string("The node that has joined for it."),
        providerID=schema.string("The instance."),
        capacity=schema.quantities(),
        allocatable=schema.quantities(),
        conditions=schema.conditions(),
    )
    return schema.definition(
        f"{names.KARPENTER_GROUP}/v1alpha5",
        "Machine",
        schema=schema.schema("A node from the launch of its instance to its end.", spec, status),
        columns=[
            schema.column("Type", schema.label_path(names.INSTANCE_TYPE)),
            schema.column("Zone", schema.label_path(names.ZONE)),
            schema.column("Node", ".status.nodeName"),
            schema.column("Ready", CONDITION_PATH % "Ready"),
            schema.column("Age", ".metadata.creationTimestamp", kind="date"),
            schema.column("Capacity", schema.label_path(names.CAPACITY_TYPE), wide=True),
            schema.column("Provisioner", schema.label_path(names.PROVISIONER_NAME), wide=True),
            schema.column("Template", ".spec.machineTemplateRef.name", wide=True),
            schema.column("USD per hour", schema.label_path(names.PRICE, "annotations"), wide=True),
            schema.column(
                "Price book", schema.label_path(names.PRICE_BOOK, "annotations"), wide=True
            ),
        ],
    )


def node_template_crd() -> JSON:
    """Return the CRD of ``karpenter.k8s.aws/v1alpha1`` AWSNodeTemplate."""
    volume = schema.object_type(
        deleteOnTermination=schema.boolean(),
        encrypted=schema.boolean(),
        iops=schema.integer(),
        kmsKeyID=schema.string(),
        snapshotID=schema.string(),
        throughput=schema.integer(),
        volumeSize=schema.quantity(),
        volumeType=schema.string(),
    )
    spec = schema.object_type(
        amiFamily=schema.string("The kind of image; AL2 when unset."),
        userData=schema.string("Given to the instance when it starts."),
        context=schema.string("The context of the fleet request."),
        instanceProfile=schema.string("The role of the instance."),
        tags=schema.map_type(schema.string(), "Tags of the instance."),
        metadataOptions=schema.object_type(
            "Access to the instance metadata service.",
            httpEndpoint=schema.string(),
            httpProtocolIPv6=schema.string(),
            httpPutResponseHopLimit=schema.integer(),
            httpTokens=schema.string(),
        ),
        blockDeviceMappings=schema.array_type(
            schema.object_type(deviceName=schema.string(), ebs=volume), "Its volumes."
        ),
        detailedMonitoring=schema.boolean("Whether it is measured every minute."),
        subnetSelector=schema.map_type(schema.string(), "Subnets by tag, or by aws-ids."),
        securityGroupSelector=schema.map_type(
            schema.string(), "Security groups by tag, or by aws-ids."
        ),
        amiSelector=schema.map_type(schema.string(), "Images by tag, name, owner, or by aws-ids."),
        launchTemplate=schema.string(
            "A launch template of your own, instead of most of the above."
        ),
    )
    image = schema.object_type(
        id=schema.string(), name=schema.string(), requirements=schema.requirements()
    )
    status = schema.object_type(
        subnets=schema.array_type(
            schema.object_type(id=schema.string(), zone=schema.string(), zoneID=schema.string())
        ),
        securityGroups=schema.array_type(
            schema.object_type(id=schema.string(), name=schema.string())
        ),
        amis=schema.array_type(image),
    )
    return schema.definition(
        f"{names.AWS_GROUP}/v1alpha1",
        "AWSNodeTemplate",
        schema=schema.schema(
            "How AWS instances are made.", validation_rules.add_node_template_rules(spec), status
        ),
        columns=[],
    )


def _owner_schema(**extra: JSON) -> JSON:
    identity = {name: schema.string() for name in ("kind", "namespace", "name", "uid")}
    return schema.object_type("", required=tuple(identity), **identity, **extra)


def _disruption_spec() -> JSON:
    node = schema.object_type(
        required=("name", "uid"),
        name=schema.string(),
        uid=schema.string(),
        machine=schema.string(),
        machineUID=schema.string(),
    )
    replacement = schema.object_type(
        required=("name",),
        name=schema.string("Of the Machine."),
        provisioner=schema.string(),
        requirements=schema.requirements(),
        instanceTypes=schema.array_type(schema.string()),
        requests=schema.quantities(),
        priceUSDPerHour=schema.string("What it was to cost; empty when nobody knew."),
        priceBook=schema.string("The name of the prices that this one is of."),
    )
    return schema.object_type(
        "What was decided. Never edited afterwards.",
        method=schema.string(
            "Which way of deprovisioning: expiration, drift, emptiness and so on."
        ),
        action=schema.string("Whether the nodes are deleted, or replaced by other machines first."),
        reason=schema.string("Why, in a sentence."),
        observed=schema.boolean("True: it is recorded, and not carried out."),
        summary=schema.string("The nodes that go, for a person: some by name, the rest counted."),
        nodes=schema.array_type(node, "The nodes that go, by identity."),
        replacementSummary=schema.string("The machines that come in their stead, for a person."),
        replacements=schema.array_type(
            replacement, "The machines that are to be up before a node goes."
        ),
        savingPerHour=schema.string("What is paid less afterwards, in USD; empty when unknown."),
        movedPods=schema.integer("How many pods were to be moved."),
        moves=schema.map_type(
            schema.array_type(schema.string()),
            "Where they were expected to go: node or machine to pods.",
        ),
        moved=schema.array_type(
            _owner_schema(ready=schema.integer()),
            "Who owns the pods that move, and how many of them were ready.",
        ),
    )


def disruption_crd() -> JSON:
    """Return the CRD of ``unmoor.dev/v1alpha1`` Disruption."""
    exclusion = schema.object_type(
        required=("reason",),
        reason=schema.string("Why, in a word.")
        | {"enum": [item.value for item in ExclusionReason]},
        message=schema.string("The same in a sentence."),
    )
    priced = schema.object_type(
        "A node or a machine.",
        required=("name",),
        name=schema.string("Its name."),
        priceUSDPerHour=schema.string("What it cost then; absent when unknown."),
        pods=schema.integer("How many pods had to move from it."),
    )
    actual = schema.object_type(
        "What went and what had come for it, recorded when the deletion began.",
        nodes=schema.array_type(priced, "The nodes that were to be deleted."),
        replacements=schema.array_type(priced, "The replacements, as the cloud launched them."),
    )
    status = schema.object_type(
        "What has become of it.",
        phase=schema.string("How far it has come.")
        | {"enum": [phase.value for phase in DisruptionPhase]},
        phaseSince=schema.time("When that phase began."),
        message=schema.string("Why it ended so, in a sentence."),
        leftOut=schema.map_type(exclusion, "Nodes that were let go again, by name."),
        launched=schema.map_type(
            schema.string(), "Replacements that have been there, by name: uids."
        ),
        moved=schema.array_type(
            _owner_schema(ready=schema.integer()),
            "Who owns pods that came to its nodes before its last look.",
        ),
        homeless=schema.map_type(
            schema.string(), "Moved pods without a place, by their owner's uid."
        ),
        evictFirst=schema.array_type(
            _owner_schema(turn=schema.integer()),
            "Whose pods are evicted first, the lowest turn foremost.",
        ),
        actual=actual,
        startedAt=schema.time("When its nodes were marked first."),
        finishedAt=schema.time("When it was over."),
    )
    return schema.definition(
        f"{names.UNMOOR_GROUP}/v1alpha1",
        "Disruption",
        schema=schema.schema(
            "A decision to take nodes out of service.", _disruption_spec(), status
        ),
        columns=[
            schema.column("Method", ".spec.method"),
            schema.column("Action", ".spec.action"),
            schema.column("Nodes", ".spec.summary"),
            schema.column("Replacements", ".spec.replacementSummary"),
            schema.column("USD per hour saved", ".spec.savingPerHour"),
            schema.column("Phase", ".status.phase"),
            schema.column("Age", ".metadata.creationTimestamp", kind="date"),
            schema.column("Reason", ".spec.reason", wide=True),
            schema.column("Message", ".status.message", wide=True),
        ],
        short_names=("disrupt",),
    )


def instance_crd() -> JSON:
    """Return the CRD of ``sim.unmoor.dev/v1alpha1`` Instance."""
    return schema.definition(
        f"{names.SIM_GROUP}/v1alpha1",
        "Instance",
        schema=schema.schema(
            "A machine of the simulated cloud.",
            schema.free_form("What was asked for."),
            schema.free_form("What has become of it."),
        ),
        columns=[
            schema.column("Type", ".spec.instanceType"),
            schema.column("Zone", ".spec.zone"),
            schema.column("Capacity", ".spec.capacityType"),
            schema.column("Phase", ".status.phase"),
            schema.column("Node", ".status.nodeName"),
            schema.column("Age", ".metadata.creationTimestamp", kind="date"),
        ],
    )


def all_crds() -> tuple[JSON, ...]:
    """Return fresh copies of all CRDs, ready to be applied."""
    return (provisioner_crd(), machine_crd(), node_template_crd(), disruption_crd(), instance_crd())
