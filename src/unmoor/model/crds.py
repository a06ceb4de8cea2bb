"""The CustomResourceDefinitions that unmoor installs.

The API server prunes fields that are missing here, so change a schema together with the struct that
reads it. A test compares the two.
"""

from __future__ import annotations

from unmoor.model import crd_forms as form
from unmoor.model import crd_rules, names
from unmoor.model.base import JSON
from unmoor.model.disruption import DisruptionPhase, ExclusionReason
from unmoor.model.provisioner import ACTIVE, MAX_TTL_S

CONDITION_PATH = '.status.conditions[?(@.type=="%s")].status'


def provisioner_crd() -> JSON:
    """Return the CRD of ``karpenter.sh/v1alpha5`` Provisioner."""
    spec = form.object_type(
        annotations=form.map_type(form.string(), "Put on every node."),
        labels=form.map_type(form.string(), "Put on every node; each is a requirement as well."),
        taints=form.taints("Put on every node; pods must tolerate them."),
        startupTaints=form.taints("Put on every new node and removed by someone else."),
        requirements=form.requirements("What the nodes must be, as requirements on their labels."),
        kubeletConfiguration=form.kubelet("Arguments of the kubelet."),
        provider=form.free_form(
            "Deprecated: the node template, written in place. See providerRef."
        ),
        providerRef=form.reference("The node template."),
        ttlSecondsAfterEmpty=form.integer(
            "Seconds after which an empty node goes; unset: it stays. Not with consolidation.",
            minimum=0,
            maximum=MAX_TTL_S,
        ),
        ttlSecondsUntilExpired=form.integer(
            "Seconds after which a node goes; unset: it stays.", minimum=0, maximum=MAX_TTL_S
        ),
        limits=form.object_type(
            "How much capacity all nodes together may have. A machine that is not launched yet "
            "counts as the largest that it may become.",
            resources=form.quantities("By resource, as in cpu; what is not named has no limit."),
        ),
        weight=form.integer(
            "Provisioners with a higher weight are tried first.", bits=32, minimum=1, maximum=100
        ),
        consolidation=form.object_type(
            "Whether nodes are removed or replaced when that is cheaper.", enabled=form.boolean()
        ),
    )
    status = form.object_type(
        resources=form.quantities("The capacity of all nodes together."),
        lastScaleTime=form.time(),
        conditions=form.conditions(),
    )
    return form.definition(
        f"{names.KARPENTER_GROUP}/v1alpha5",
        "Provisioner",
        schema=form.schema(
            "Which nodes there may be, and when they may go.",
            crd_rules.add_provisioner_rules(spec),
            status,
        ),
        columns=[
            form.column("Template", ".spec.providerRef.name"),
            form.column("Weight", ".spec.weight", kind="integer", wide=True),
            form.column("Active", CONDITION_PATH % ACTIVE),
            form.column("Age", ".metadata.creationTimestamp", kind="date"),
        ],
    )


def machine_crd() -> JSON:
    """Return the CRD of ``karpenter.sh/v1alpha5`` Machine."""
    spec = form.object_type(
        taints=form.taints("Put on the node."),
        startupTaints=form.taints("Put on the new node and removed by someone else."),
        requirements=form.requirements("What the instance must be."),
        resources=form.object_type("What the node must have room for.", requests=form.quantities()),
        kubelet=form.kubelet("Arguments of the kubelet."),
        machineTemplateRef=form.reference("The node template."),
    )
    status = form.object_type(
        nodeName=form.string("The node that has joined for it."),
        providerID=form.string("The instance."),
        capacity=form.quantities(),
        allocatable=form.quantities(),
        conditions=form.conditions(),
    )
    return form.definition(
        f"{names.KARPENTER_GROUP}/v1alpha5",
        "Machine",
        schema=form.schema("A node from the launch of its instance to its end.", spec, status),
        columns=[
            form.column("Type", form.label_path(names.INSTANCE_TYPE)),
            form.column("Zone", form.label_path(names.ZONE)),
            form.column("Node", ".status.nodeName"),
            form.column("Ready", CONDITION_PATH % "Ready"),
            form.column("Age", ".metadata.creationTimestamp", kind="date"),
            form.column("Capacity", form.label_path(names.CAPACITY_TYPE), wide=True),
            form.column("Provisioner", form.label_path(names.PROVISIONER_NAME), wide=True),
            form.column("Template", ".spec.machineTemplateRef.name", wide=True),
            form.column("USD per hour", form.label_path(names.PRICE, "annotations"), wide=True),
            form.column("Price book", form.label_path(names.PRICE_BOOK, "annotations"), wide=True),
        ],
    )


def node_template_crd() -> JSON:
    """Return the CRD of ``karpenter.k8s.aws/v1alpha1`` AWSNodeTemplate."""
    volume = form.object_type(
        deleteOnTermination=form.boolean(),
        encrypted=form.boolean(),
        iops=form.integer(),
        kmsKeyID=form.string(),
        snapshotID=form.string(),
        throughput=form.integer(),
        volumeSize=form.quantity(),
        volumeType=form.string(),
    )
    spec = form.object_type(
        amiFamily=form.string("The kind of image; AL2 when unset."),
        userData=form.string("Given to the instance when it starts."),
        context=form.string("The context of the fleet request."),
        instanceProfile=form.string("The role of the instance."),
        tags=form.map_type(form.string(), "Tags of the instance."),
        metadataOptions=form.object_type(
            "Access to the instance metadata service.",
            httpEndpoint=form.string(),
            httpProtocolIPv6=form.string(),
            httpPutResponseHopLimit=form.integer(),
            httpTokens=form.string(),
        ),
        blockDeviceMappings=form.array_type(
            form.object_type(deviceName=form.string(), ebs=volume), "Its volumes."
        ),
        detailedMonitoring=form.boolean("Whether it is measured every minute."),
        subnetSelector=form.map_type(form.string(), "Subnets by tag, or by aws-ids."),
        securityGroupSelector=form.map_type(
            form.string(), "Security groups by tag, or by aws-ids."
        ),
        amiSelector=form.map_type(form.string(), "Images by tag, name, owner, or by aws-ids."),
        launchTemplate=form.string("A launch template of your own, instead of most of the above."),
    )
    image = form.object_type(id=form.string(), name=form.string(), requirements=form.requirements())
    status = form.object_type(
        subnets=form.array_type(
            form.object_type(id=form.string(), zone=form.string(), zoneID=form.string())
        ),
        securityGroups=form.array_type(form.object_type(id=form.string(), name=form.string())),
        amis=form.array_type(image),
    )
    return form.definition(
        f"{names.AWS_GROUP}/v1alpha1",
        "AWSNodeTemplate",
        schema=form.schema(
            "How AWS instances are made.", crd_rules.add_node_template_rules(spec), status
        ),
        columns=[],
    )


def _owner_schema(**extra: JSON) -> JSON:
    identity = {name: form.string() for name in ("kind", "namespace", "name", "uid")}
    return form.object_type("", required=tuple(identity), **identity, **extra)


def _disruption_spec() -> JSON:
    node = form.object_type(
        required=("name", "uid"),
        name=form.string(),
        uid=form.string(),
        machine=form.string(),
        machineUID=form.string(),
    )
    replacement = form.object_type(
        required=("name",),
        name=form.string("Of the Machine."),
        provisioner=form.string(),
        requirements=form.requirements(),
        instanceTypes=form.array_type(form.string()),
        requests=form.quantities(),
        priceUSDPerHour=form.string("What it was to cost; empty when nobody knew."),
        priceBook=form.string("The name of the prices that this one is of."),
    )
    return form.object_type(
        "What was decided. Never edited afterwards.",
        method=form.string("Which way of deprovisioning: expiration, drift, emptiness and so on."),
        action=form.string("Whether the nodes are deleted, or replaced by other machines first."),
        reason=form.string("Why, in a sentence."),
        observed=form.boolean("True: it is recorded, and not carried out."),
        summary=form.string("The nodes that go, for a person: some by name, the rest counted."),
        nodes=form.array_type(node, "The nodes that go, by identity."),
        replacementSummary=form.string("The machines that come in their stead, for a person."),
        replacements=form.array_type(
            replacement, "The machines that are to be up before a node goes."
        ),
        savingPerHour=form.string("What is paid less afterwards, in USD; empty when unknown."),
        movedPods=form.integer("How many pods were to be moved."),
        moves=form.map_type(
            form.array_type(form.string()),
            "Where they were expected to go: node or machine to pods.",
        ),
        moved=form.array_type(
            _owner_schema(ready=form.integer()),
            "Who owns the pods that move, and how many of them were ready.",
        ),
    )


def disruption_crd() -> JSON:
    """Return the CRD of ``unmoor.dev/v1alpha1`` Disruption."""
    exclusion = form.object_type(
        required=("reason",),
        reason=form.string("Why, in a word.") | {"enum": [item.value for item in ExclusionReason]},
        message=form.string("The same in a sentence."),
    )
    priced = form.object_type(
        "A node or a machine.",
        required=("name",),
        name=form.string("Its name."),
        priceUSDPerHour=form.string("What it cost then; absent when unknown."),
        pods=form.integer("How many pods had to move from it."),
    )
    actual = form.object_type(
        "What went and what had come for it, recorded when the deletion began.",
        nodes=form.array_type(priced, "The nodes that were to be deleted."),
        replacements=form.array_type(priced, "The replacements, as the cloud launched them."),
    )
    status = form.object_type(
        "What has become of it.",
        phase=form.string("How far it has come.")
        | {"enum": [phase.value for phase in DisruptionPhase]},
        phaseSince=form.time("When that phase began."),
        message=form.string("Why it ended so, in a sentence."),
        leftOut=form.map_type(exclusion, "Nodes that were let go again, by name."),
        launched=form.map_type(form.string(), "Replacements that have been there, by name: uids."),
        moved=form.array_type(
            _owner_schema(ready=form.integer()),
            "Who owns pods that came to its nodes before its last look.",
        ),
        homeless=form.map_type(form.string(), "Moved pods without a place, by their owner's uid."),
        evictFirst=form.array_type(
            _owner_schema(turn=form.integer()),
            "Whose pods are evicted first, the lowest turn foremost.",
        ),
        actual=actual,
        startedAt=form.time("When its nodes were marked first."),
        finishedAt=form.time("When it was over."),
    )
    return form.definition(
        f"{names.UNMOOR_GROUP}/v1alpha1",
        "Disruption",
        schema=form.schema("A decision to take nodes out of service.", _disruption_spec(), status),
        columns=[
            form.column("Method", ".spec.method"),
            form.column("Action", ".spec.action"),
            form.column("Nodes", ".spec.summary"),
            form.column("Replacements", ".spec.replacementSummary"),
            form.column("USD per hour saved", ".spec.savingPerHour"),
            form.column("Phase", ".status.phase"),
            form.column("Age", ".metadata.creationTimestamp", kind="date"),
            form.column("Reason", ".spec.reason", wide=True),
            form.column("Message", ".status.message", wide=True),
        ],
        short_names=("disrupt",),
    )


def instance_crd() -> JSON:
    """Return the CRD of ``sim.unmoor.dev/v1alpha1`` Instance."""
    return form.definition(
        f"{names.SIM_GROUP}/v1alpha1",
        "Instance",
        schema=form.schema(
            "A machine of the simulated cloud.",
            form.free_form("What was asked for."),
            form.free_form("What has become of it."),
        ),
        columns=[
            form.column("Type", ".spec.instanceType"),
            form.column("Zone", ".spec.zone"),
            form.column("Capacity", ".spec.capacityType"),
            form.column("Phase", ".status.phase"),
            form.column("Node", ".status.nodeName"),
            form.column("Age", ".metadata.creationTimestamp", kind="date"),
        ],
    )


def all_crds() -> tuple[JSON, ...]:
    """Return fresh copies of all CRDs, ready to be applied."""
    return (provisioner_crd(), machine_crd(), node_template_crd(), disruption_crd(), instance_crd())
