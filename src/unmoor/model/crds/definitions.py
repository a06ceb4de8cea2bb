"""The CustomResourceDefinitions that unmoor installs.

The API server prunes fields that are missing here, so change a schema together with the struct that
reads it. A test compares the two.
"""

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.crds import karpenter_v1, schema, validation_rules
from unmoor.model.disruption import DisruptionPhase, ExclusionReason, HealthResult, StallReason
from unmoor.model.karpenter.node_pool import ACTIVE, MAX_TTL_S

KARPENTER_APIS = ("v1alpha5", "v1")


def provisioner_crd() -> JSON:
    spec = schema.object_type(
        annotations=schema.map_type(schema.string(), "Annotations applied to every node."),
        labels=schema.map_type(
            schema.string(), "Labels applied to every node; each is also a requirement."
        ),
        taints=schema.taints("Taints applied to every node; pods must tolerate them."),
        startupTaints=schema.taints(
            "Taints applied to new nodes and removed by another component."
        ),
        requirements=schema.requirements("Requirements on the labels of its nodes."),
        kubeletConfiguration=schema.kubelet("Kubelet configuration."),
        provider=schema.free_form("Deprecated: an inline node template. Use providerRef."),
        providerRef=schema.reference("Reference to the node template."),
        ttlSecondsAfterEmpty=schema.integer(
            "Seconds until an empty node is removed; unset: never. Cannot be combined with "
            "consolidation.",
            minimum=0,
            maximum=MAX_TTL_S,
        ),
        ttlSecondsUntilExpired=schema.integer(
            "Seconds until a node expires; unset: never.", minimum=0, maximum=MAX_TTL_S
        ),
        limits=schema.object_type(
            "Limits on the total capacity of its nodes. A Machine that is not launched yet counts "
            "as its largest possible instance type.",
            resources=schema.quantities(
                "Limits by resource, e.g. cpu; other resources are unlimited."
            ),
        ),
        weight=schema.integer(
            "Provisioners with a higher weight are tried first.", bits=32, minimum=1, maximum=100
        ),
        consolidation=schema.object_type(
            "Whether nodes are removed or replaced to reduce cost.", enabled=schema.boolean()
        ),
    )
    status = schema.object_type(
        resources=schema.quantities("Total capacity of its nodes."),
        lastScaleTime=schema.time(),
        conditions=schema.conditions(),
    )
    return schema.definition(
        f"{names.KARPENTER_GROUP}/v1alpha5",
        "Provisioner",
        schema=schema.schema(
            "Defines which nodes may be launched and when they are removed.",
            validation_rules.add_provisioner_rules(spec),
            status,
        ),
        columns=[
            schema.column("Template", ".spec.providerRef.name"),
            schema.column("Weight", ".spec.weight", kind="integer", wide=True),
            schema.column("Active", schema.condition_path(ACTIVE)),
            schema.column("Age", ".metadata.creationTimestamp", kind="date"),
        ],
    )


def machine_crd() -> JSON:
    spec = schema.object_type(
        taints=schema.taints("Taints applied to the node."),
        startupTaints=schema.taints(
            "Taints applied to the new node and removed by another component."
        ),
        requirements=schema.requirements("Requirements that the instance must satisfy."),
        resources=schema.object_type(
            "Minimum resources that the node must provide.", requests=schema.quantities()
        ),
        kubelet=schema.kubelet("Kubelet configuration."),
        machineTemplateRef=schema.reference("Reference to the node template."),
    )
    status = schema.object_type(
        nodeName=schema.string("Name of the registered node."),
        providerID=schema.string("Provider ID of the instance."),
        capacity=schema.quantities(),
        allocatable=schema.quantities(),
        conditions=schema.conditions(),
    )
    return schema.definition(
        f"{names.KARPENTER_GROUP}/v1alpha5",
        "Machine",
        schema=schema.schema(
            "Tracks an instance and its node from launch to termination.", spec, status
        ),
        columns=[
            schema.column("Type", schema.label_path(names.INSTANCE_TYPE)),
            schema.column("Zone", schema.label_path(names.ZONE)),
            schema.column("Node", ".status.nodeName"),
            schema.column("Ready", schema.condition_path("Ready")),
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
    spec = schema.object_type(
        amiFamily=schema.string("AMI family; AL2 when unset."),
        userData=schema.string("User data passed to the instance at boot."),
        context=schema.string("Context field of the EC2 Fleet request."),
        instanceProfile=schema.string("IAM instance profile."),
        tags=schema.map_type(schema.string(), "Tags of the instance."),
        metadataOptions=schema.metadata_options(),
        blockDeviceMappings=schema.block_device_mappings(),
        detailedMonitoring=schema.boolean("Enables one-minute CloudWatch monitoring."),
        subnetSelector=schema.map_type(schema.string(), "Subnets by tag, or by aws-ids."),
        securityGroupSelector=schema.map_type(
            schema.string(), "Security groups by tag, or by aws-ids."
        ),
        amiSelector=schema.map_type(schema.string(), "Images by tag, name, owner, or by aws-ids."),
        launchTemplate=schema.string(
            "Name of a user-managed launch template, which replaces most other fields."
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
            "Configures how AWS instances are launched.",
            validation_rules.add_node_template_rules(spec),
            status,
        ),
        columns=[],
    )


def _owner_schema(**extra: JSON) -> JSON:
    identity = {name: schema.string() for name in ("kind", "namespace", "name", "uid")}
    return schema.object_type("", required=tuple(identity), **identity, **extra)


def _moved_owner_schema() -> JSON:
    start = schema.integer("How long a new pod may need to become ready.")
    broken = schema.integer("The replicas that were neither ready nor starting.")
    standbys = schema.boolean("Whether one pod was ready, and the others ran without being so.")
    return _owner_schema(
        ready=schema.integer(), startSeconds=start, broken=broken, hasStandbys=standbys
    )


def _disrupted_node_schema() -> JSON:
    return schema.object_type(
        required=("name", "uid"),
        name=schema.string(),
        uid=schema.string(),
        machine=schema.string(),
        machineUID=schema.string(),
    )


def _partial_drains_schema() -> JSON:
    drain = schema.object_type(
        required=("node",),
        node=_disrupted_node_schema(),
        pods=schema.map_type(schema.string(), "UIDs of the pods to evict, by namespace/name."),
        roomFor=schema.array_type(schema.string(), "The pods that are expected in their place."),
    )
    return schema.array_type(drain, "Nodes that stay, but lose a few pods to make room for others.")


def _partial_drain_status_schema() -> JSON:
    return schema.object_type(
        "Progress of the partial drains.",
        startedAt=schema.time("When they passed validation."),
        taintedAt=schema.time("When their nodes were tainted, so that evictions could begin."),
        scheduledAt=schema.time("When the replacement pods were bound."),
        finishedAt=schema.time("When the taints and the evicted pods were gone."),
        owners=schema.array_type(
            _moved_owner_schema(), "Owners of the pods to evict, with their number of bound pods."
        ),
        pods=schema.integer("Number of pods to evict."),
        podsMoved=schema.integer("Number of pods that had left when the partial drains ended."),
    )


def _replacement_schema() -> JSON:
    return schema.object_type(
        required=("name",),
        name=schema.string("Name of the Machine."),
        provisioner=schema.string(),
        requirements=schema.requirements(),
        instanceTypes=schema.array_type(schema.string()),
        requests=schema.quantities(),
        priceUSDPerHour=schema.string("Expected hourly price; empty if unknown."),
        priceBook=schema.string("Name of the price book."),
    )


def _added_replacements_schema() -> JSON:
    return schema.object_type(
        "Set if the command launched further nodes, because other pods had taken its room.",
        replacements=schema.array_type(_replacement_schema(), "The added replacements."),
        moves=schema.map_type(
            schema.array_type(schema.string()), "Expected placements, in place of spec.moves."
        ),
    )


def _disruption_spec() -> JSON:
    share = schema.object_type(
        nodes=schema.array_type(schema.string(), "Names of the nodes."),
        priceUSDPerHour=schema.string("Their total hourly price; empty if unknown."),
    )
    return schema.object_type(
        "The decision. It changes only while Pending.",
        method=schema.string("Disruption method: expiration, drift, emptiness and so on."),
        action=schema.string("Whether the nodes are deleted, or replaced first."),
        reason=schema.string("Human-readable reason."),
        trigger=schema.string("Why the nodes of a replacement are due, such as their drift."),
        observed=schema.boolean("If true, the command is recorded but not executed."),
        concurrent=schema.boolean("If true, its pools allow several commands at once."),
        repack=schema.boolean("If true, its replacements are sized for a set eviction order."),
        nextNodes=schema.array_type(
            schema.string(), "The nodes that later commands are expected to remove."
        ),
        summary=schema.string("Abbreviated list of the nodes, for display."),
        nodes=schema.array_type(_disrupted_node_schema(), "The nodes to remove, with their UIDs."),
        partialDrains=_partial_drains_schema(),
        replacementSummary=schema.string("Abbreviated list of the replacements, for display."),
        replacements=schema.array_type(
            _replacement_schema(), "Machines that must be initialized before a node is removed."
        ),
        savingPerHour=schema.string("Expected savings in USD per hour; empty if unknown."),
        movedPods=schema.integer("Number of pods to evict."),
        moves=schema.map_type(
            schema.array_type(schema.string()),
            "Expected placements: pods by target node or Machine.",
        ),
        moved=schema.array_type(
            _moved_owner_schema(),
            "Owners of the pods to evict, with their number of ready pods.",
        ),
        revisions=schema.map_type(
            schema.string(), "Template revision of each pool in whose rollout it takes part."
        ),
        nodePools=schema.map_type(share, "The nodes to remove, by pool."),
        domains=schema.map_type(
            schema.string(), "Domain of the nodes with pods, by their pools' topology key."
        ),
    )


def _health_schema() -> JSON:
    return schema.object_type(
        required=("result",),
        result=schema.string("Whether the new nodes and the moved pods stayed ready.")
        | {"enum": [result.value for result in HealthResult]},
        message=schema.string("Human-readable explanation."),
        pod=schema.string("The pod that did not become ready."),
        untested=schema.boolean("Whether it is inconclusive because no pod ran on the new nodes."),
        owner=schema.string("The UID of that pod's controller."),
        surged=schema.boolean("Whether that pod's predecessor was still serving."),
    )


def _actual_costs_schema() -> JSON:
    priced = schema.object_type(
        "A node or a Machine.",
        required=("name",),
        name=schema.string("Name of the node or Machine."),
        priceUSDPerHour=schema.string("Hourly price at that time; absent if unknown."),
        pods=schema.integer("Number of pods to evict from it."),
        launchedAt=schema.time("When the node was created; absent for a replacement."),
        podsMoved=schema.integer("Number of pods that had left when the node was kept after all."),
    )
    return schema.object_type(
        "The removed nodes and their replacements, recorded when deletion began.",
        nodes=schema.array_type(priced, "The nodes to delete."),
        replacements=schema.array_type(priced, "The replacements, as the cloud launched them."),
        bill=schema.object_type(
            "The effect on the bill; absent without Savings Plans or Reserved Instances.",
            savingPerHour=schema.string("Savings in USD per hour; negative if the bill rose."),
            unusedCommitmentPerHour=schema.string(
                "Unused commitments afterwards, in USD per hour."
            ),
        ),
    )


def _pod_moves_schema() -> JSON:
    record = schema.object_type(
        movedAt=schema.time("When the API server accepted the request."),
        namespace=schema.string(),
        pod=schema.string(),
        uid=schema.string(),
        workload=schema.string("The pod's workload, as Kind/name."),
        workloadUID=schema.string(),
        node=schema.string(),
        action=schema.string("Evicted, Surged, Deleted or LeftToKarpenter."),
        method=schema.string("Machine-readable cause."),
        cause=schema.string("Human-readable cause."),
        command=schema.string("Name of the Disruption."),
        overridden=schema.array_type(schema.string(), "The protections that gave way."),
        overriddenBy=schema.string("The deadline or action to which they gave way."),
        client=schema.string("The user whose eviction the webhook admitted."),
        heldSeconds=schema.integer("How long the webhook held the pod."),
    )
    return schema.object_type(
        "The pods that the command has moved.",
        records=schema.array_type(record, "One record for each pod, oldest first."),
        omitted=schema.integer("Number of records that did not fit, and are only in the log."),
        lastUID=schema.string("UID of the last pod that was stored or counted."),
    )


def _exclusion_schema() -> JSON:
    return schema.object_type(
        required=("reason",),
        reason=schema.string("Machine-readable reason.")
        | {"enum": [item.value for item in ExclusionReason]},
        message=schema.string("Human-readable explanation."),
        owners=schema.array_type(schema.string(), "UIDs of the controllers whose pods kept it."),
    )


def _disruption_status() -> JSON:
    phases = {"enum": [p.value for p in DisruptionPhase], "default": DisruptionPhase.PENDING.value}
    status = schema.object_type(
        "Progress of the command.",
        phase=schema.string("Current phase.") | phases,
        phaseSince=schema.time("When the current phase began."),
        message=schema.string("Human-readable explanation of the outcome."),
        cause=schema.string("Why an observed command has ended."),
        leftOut=schema.map_type(
            _exclusion_schema(), "Nodes that were dropped from the command, by name."
        ),
        launched=schema.map_type(schema.string(), "UIDs of the created replacements, by name."),
        skipped=schema.array_type(
            schema.string(), "Replacements that were not launched, since nodes were dropped."
        ),
        added=_added_replacements_schema(),
        insufficientCapacity=schema.boolean("Whether a replacement found no capacity."),
        moved=schema.array_type(
            _moved_owner_schema(),
            "Owners of pods that were bound to the nodes between creation and validation.",
        ),
        homeless=schema.map_type(schema.string(), "Unschedulable replacement pods, by owner UID."),
        evictFirst=schema.array_type(
            _owner_schema(turn=schema.integer()),
            "Owners whose pods are evicted first, in ascending order of turn.",
        ),
        partialDrain=_partial_drain_status_schema(),
        podMoves=_pod_moves_schema(),
        actual=_actual_costs_schema(),
        lastUnreadyAt=schema.time("When the bake time last began again."),
        health=schema.map_type(_health_schema(), "Results for the rollouts, by pool."),
        stalled=schema.object_type(
            "Set while the drain makes no progress. Other commands may start meanwhile.",
            required=("reason",),
            reason=schema.string("Kind of blocker.") | {"enum": [r.value for r in StallReason]},
            blocker=schema.string("Name of the PDB, pod, finalizer or node."),
            message=schema.string("Human-readable explanation."),
            since=schema.time("When the command was marked as stalled."),
            remaining=schema.integer("Number of nodes to remove and pods to evict."),
        ),
        scoring=schema.object_type(
            "Moved pods whose node only one of kube-scheduler's strategies would choose.",
            leastAllocated=schema.integer("Number of pods that LeastAllocated explains."),
            mostAllocated=schema.integer("Number of pods that MostAllocated explains."),
        ),
        startedAt=schema.time("When its nodes were first marked for disruption."),
        drainedAt=schema.time("When its last node was gone."),
        finishedAt=schema.time("When it finished."),
        outcome=schema.string(
            "How an observed command ended: Matched, PartlyMatched, Withdrawn. For another "
            "command, set if its workloads did not recover in time: NotRecovered, RecoveredLate."
        ),
        matchedNodes=schema.array_type(schema.string(), "Nodes that something else removed."),
    )
    # A status cannot be created with its object, so without a default kubectl would show no phase.
    return status | {"default": {}}


def disruption_crd() -> JSON:
    """Return the CRD of ``unmoor.dev/v1alpha1`` Disruption."""
    return schema.definition(
        f"{names.UNMOOR_GROUP}/v1alpha1",
        "Disruption",
        schema=schema.schema(
            "A decision to take nodes out of service.", _disruption_spec(), _disruption_status()
        ),
        columns=[
            schema.column("Method", ".spec.method"),
            schema.column("Action", ".spec.action"),
            schema.column("Nodes", ".spec.summary"),
            schema.column("Replacements", ".spec.replacementSummary"),
            schema.column("USD per hour saved", ".spec.savingPerHour"),
            schema.column("Phase", ".status.phase"),
            schema.column("Outcome", ".status.outcome"),
            schema.column("Age", ".metadata.creationTimestamp", kind="date"),
            schema.column("Reason", ".spec.reason", wide=True),
            schema.column("Message", ".status.message", wide=True),
        ],
        short_names=("disrupt",),
    )


def instance_crd() -> JSON:
    return schema.definition(
        f"{names.SIM_GROUP}/v1alpha1",
        "Instance",
        schema=schema.schema(
            "An instance of the simulated cloud.",
            schema.free_form("Launch parameters."),
            schema.free_form("Observed state."),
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


def karpenter_crds(api: str) -> tuple[JSON, ...]:
    """Return the CRDs of pools, claims and node classes in one of ``KARPENTER_APIS``."""
    if api == "v1":
        return karpenter_v1.crds()
    return (provisioner_crd(), machine_crd(), node_template_crd())


def all_crds(api: str = "v1alpha5") -> tuple[JSON, ...]:
    """Return the CRDs that unmoor needs to run without Karpenter."""
    return (*karpenter_crds(api), disruption_crd(), instance_crd())


def known_crds() -> tuple[JSON, ...]:
    """Return the CRDs of every API version."""
    return (*all_crds(), *karpenter_crds("v1"))
