"""The CustomResourceDefinitions of NodePool, NodeClaim and EC2NodeClass, with their validation.

They can replace Karpenter's in a cluster that has objects. They therefore keep every field that
Karpenter stores, including those that unmoor does not read.
"""

from unmoor.model import names, requirement, validation
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON
from unmoor.model.crds import schema
from unmoor.model.crds import validation_rules as rules
from unmoor.model.crds.validation_rules import cel_list, cel_rule, cel_string, set_rules
from unmoor.model.karpenter import ec2, node_class

MAX_BUDGETS = 50
MAX_MIN_VALUES = 50

_CATEGORIES = ("karpenter", "unmoor")
_KEEP_UNKNOWN = {"x-kubernetes-preserve-unknown-fields": True}
_NOT_EMPTY = {"minLength": 1}
_DURATION = r"([0-9]+[smh])+"
_BOUND_OPERATORS = ("Gt", "Lt", "Gte", "Lte")
_SCHEDULE = (
    r"^((CRON_)?TZ=\S+\s+)?"
    r"(@(hourly|daily|midnight|weekly|monthly|yearly|annually)|\S+(\s+\S+){4})$"
)
_RESTRICTED_KEY = r"^([^/]*karpenter\.(sh|k8s\.aws)/|kubernetes\.io/hostname$)"
_ALLOWED_KEY = (
    r"^karpenter\.(sh/(capacity-type|nodepool)$|k8s\.aws/"
    r"(instance-|capacity-reservation-|placement-group-|nitro-sandbox$|ec2nodeclass$))"
)
_KEY_PROBLEM = (
    f"the label is {names.HOSTNAME}, or an unknown one in {names.KARPENTER_GROUP} or "
    f"{names.AWS_GROUP}"
)
_KEY_REMEDY = "use a label in your own domain"


def crds() -> tuple[JSON, ...]:
    return (node_pool_crd(), node_claim_crd(), ec2_node_class_crd())


def _age_column() -> JSON:
    return schema.column("Age", ".metadata.creationTimestamp", kind="date")


def _conditions() -> JSON:
    conditions = schema.conditions()
    fields = conditions["items"]["properties"]
    del fields["severity"]
    fields["observedGeneration"] = schema.integer(minimum=0)
    return conditions


# NodeClaim


def _duration_or_never(description: str, default: str) -> JSON:
    return schema.string(description) | {"pattern": f"^({_DURATION}|Never)$", "default": default}


def _label_key() -> JSON:
    return schema.string() | {"pattern": rules.QUALIFIED_NAME, "maxLength": rules.MAX_KEY_CHARS}


def _label_value() -> JSON:
    return schema.string() | {"pattern": rules.LABEL_VALUE, "maxLength": names.MAX_NAME_CHARS}


def _cel_allowed_key(key: str) -> str:
    restricted, allowed = cel_string(_RESTRICTED_KEY), cel_string(_ALLOWED_KEY)
    return f"!{key}.matches({restricted}) || {key}.matches({allowed})"


def _taints(description: str) -> JSON:
    item = schema.object_type(
        required=("key", "effect"),
        key=_label_key(),
        value=_label_value(),
        effect=schema.string() | {"enum": list(taint.EFFECTS)},
        timeAdded=schema.time(),
    )
    return schema.array_type(item, description)


def _requirements() -> JSON:
    operators = list(dict.fromkeys((*requirement.OPERATORS, *_BOUND_OPERATORS)))
    item = schema.object_type(
        required=("key", "operator"),
        key=_label_key(),
        operator=schema.string() | {"enum": operators},
        values=schema.array_type(_label_value()),
        minValues=schema.integer(
            "Minimum number of values that a launch must be able to choose from.",
            minimum=1,
            maximum=MAX_MIN_VALUES,
        ),
    )
    set_rules(
        item,
        cel_rule(_cel_allowed_key("self.key"), _KEY_PROBLEM, _KEY_REMEDY, at=".key"),
        cel_rule(
            "self.operator != 'In' || has(self.values) && self.values.size() > 0",
            "In has no values",
            "specify at least one",
            at=".values",
        ),
        cel_rule(
            f"!(self.operator in {cel_list(_BOUND_OPERATORS)}) || has(self.values)"
            " && self.values.size() == 1 && self.values[0].matches('^[0-9]+$')",
            "Gt, Lt, Gte and Lte require one non-negative integer",
            "specify exactly one, e.g. ['8']",
            at=".values",
        ),
        cel_rule(
            "self.operator != 'In' || !has(self.minValues) || !has(self.values)"
            " || self.values.size() >= self.minValues",
            "exceeds the number of values",
            "lower it, or add values",
            at=".minValues",
        ),
    )
    description = "Requirements on the labels of the node."
    return schema.array_type(item, description) | {"maxItems": validation.MAX_REQUIREMENTS}


def _claim_spec(**extra: JSON) -> JSON:
    """Return the fields that a NodeClaim shares with a NodePool's template, plus ``extra``."""
    return schema.object_type(
        "",
        required=("nodeClassRef", "requirements"),
        nodeClassRef=schema.object_type(
            "Reference to the node class.",
            required=("group", "kind", "name"),
            group=schema.string() | {"pattern": "^[^/]+$"},
            kind=schema.string() | _NOT_EMPTY,
            name=schema.string() | _NOT_EMPTY,
        ),
        requirements=_requirements(),
        taints=_taints("Taints applied to the node; pods must tolerate them."),
        startupTaints=_taints("Taints applied to the new node and removed by another component."),
        expireAfter=_duration_or_never("Lifetime of the node, e.g. 720h, or Never.", "720h"),
        terminationGracePeriod=schema.string(
            "How long a drain may take before the remaining pods are deleted; unset: no limit."
        )
        | {"pattern": f"^{_DURATION}$"},
        **extra,
    )


def node_claim_crd() -> JSON:
    resources = schema.object_type(
        "Minimum resources that the node must provide.", requests=schema.quantities()
    )
    spec = set_rules(
        _claim_spec(resources=resources),
        cel_rule("self == oldSelf", "the spec is immutable", "create another NodeClaim"),
    )
    status = schema.object_type(
        nodeName=schema.string("Name of the registered node."),
        providerID=schema.string("Provider ID of the instance."),
        imageID=schema.string("Image that the instance was launched from."),
        capacity=schema.quantities(),
        allocatable=schema.quantities(),
        lastPodEventTime=schema.time("When a pod was last added to or removed from the node."),
        conditions=_conditions(),
    )
    description = "Tracks an instance and its node from launch to termination."
    return schema.definition(
        f"{names.KARPENTER_GROUP}/v1",
        "NodeClaim",
        schema=schema.schema(description, spec, status) | {"required": ["spec"]},
        columns=[
            schema.column("Type", schema.label_path(names.INSTANCE_TYPE)),
            schema.column("Capacity", schema.label_path(names.CAPACITY_TYPE)),
            schema.column("Zone", schema.label_path(names.ZONE)),
            schema.column("Node", ".status.nodeName"),
            schema.column("Ready", schema.condition_path("Ready")),
            _age_column(),
            schema.column("ImageID", ".status.imageID", wide=True),
            schema.column("ID", ".status.providerID", wide=True),
            schema.column("NodePool", schema.label_path(names.NODE_POOL), wide=True),
            schema.column("NodeClass", ".spec.nodeClassRef.name", wide=True),
            schema.column("Drifted", schema.condition_path("Drifted"), wide=True),
        ],
        categories=_CATEGORIES,
    )


# NodePool


def _claim_template() -> JSON:
    labels = schema.map_type(_label_value(), "Labels applied to every node.")
    set_rules(
        labels,
        cel_rule(
            f"!({cel_string(names.NODE_POOL)} in self)",
            f"{names.NODE_POOL} is set automatically",
            "remove it",
        ),
        cel_rule(f"self.all(k, {_cel_allowed_key('k')})", _KEY_PROBLEM, _KEY_REMEDY),
    )
    spec = _claim_spec()
    set_rules(
        spec["properties"]["nodeClassRef"],
        cel_rule(
            "self.group == oldSelf.group && self.kind == oldSelf.kind",
            "group and kind are immutable",
            "create another NodePool",
        ),
    )
    return schema.object_type(
        "Template of its NodeClaims.",
        required=("spec",),
        metadata=schema.object_type(
            labels=labels | {"maxProperties": validation.MAX_LABELS},
            annotations=schema.map_type(schema.string(), "Annotations applied to every node."),
        ),
        spec=spec,
    )


def _disruption() -> JSON:
    reason = schema.string() | {"enum": ["Underutilized", "Empty", "Drifted", "Unhealthy"]}
    budget = schema.object_type(
        nodes=schema.string('Number or percentage of nodes, e.g. "5" or "10%".')
        | {"pattern": "^([0-9]+|(100|[0-9]{1,2})%)$", "default": "10%"},
        schedule=schema.string("Cron schedule, in UTC, on which the budget becomes active.")
        | {"pattern": _SCHEDULE},
        duration=schema.string("How long the budget stays active, in hours and minutes.")
        | {"pattern": "^([0-9]+h|([0-9]+h)?[0-9]+m)(0s)?$"},
        reasons=schema.array_type(reason, "Reasons that the budget applies to; unset: all."),
    )
    set_rules(
        budget,
        cel_rule(
            "has(self.schedule) == has(self.duration)",
            "schedule and duration require each other",
            "set both, or neither",
        ),
    )
    policies = ["WhenEmpty", "WhenEmptyOrUnderutilized", "Balanced"]
    return schema.object_type(
        "When its nodes may be disrupted.",
        consolidationPolicy=schema.string("Which nodes may be consolidated.")
        | {"enum": policies, "default": "WhenEmptyOrUnderutilized"},
        consolidateAfter=_duration_or_never(
            "How long a node must go without a pod event before it is consolidated, or Never.", "0s"
        ),
        budgets=schema.array_type(budget, "Limits on concurrent disruptions; the lowest applies.")
        | {"maxItems": MAX_BUDGETS, "default": [{"nodes": "10%"}]},
    ) | {"default": {"consolidateAfter": "0s"}}


_POOL_RULES = (
    cel_rule(
        "has(self.replicas) == has(oldSelf.replicas)",
        "cannot be added or removed",
        "create another NodePool",
        at=".replicas",
    ),
    cel_rule(
        "!has(self.replicas) || !has(self.limits) || self.limits.all(k, k == 'nodes')",
        "a pool with replicas can only limit nodes",
        "remove the other limits",
        at=".limits",
    ),
    cel_rule(
        "!has(self.replicas) || !has(self.weight)",
        "cannot be combined with replicas",
        "remove it",
        at=".weight",
    ),
)


def node_pool_crd() -> JSON:
    spec = schema.object_type(
        required=("template",),
        template=_claim_template(),
        disruption=_disruption(),
        limits=schema.quantities("Limits on the total capacity of its nodes, e.g. cpu or nodes."),
        weight=schema.integer(
            "Pools with a higher weight are tried first.", bits=32, minimum=1, maximum=100
        ),
        replicas=schema.integer("Fixed number of nodes, which makes the pool static.", minimum=0),
    )
    rules.add_amount_rules(spec["properties"]["limits"])
    set_rules(spec, *_POOL_RULES)
    status = schema.object_type(
        resources=schema.quantities("Total capacity of its nodes."),
        nodes=schema.integer("Number of its nodes.") | {"default": 0},
        nodeClassObservedGeneration=schema.integer("Last seen generation of its node class."),
        conditions=_conditions(),
    )
    description = "Defines which nodes may be launched and when they are removed."
    crd = schema.definition(
        f"{names.KARPENTER_GROUP}/v1",
        "NodePool",
        schema=schema.schema(description, spec, status) | {"required": ["spec"]},
        columns=[
            schema.column("NodeClass", ".spec.template.spec.nodeClassRef.name"),
            schema.column("Nodes", ".status.nodes", kind="integer"),
            schema.column("Ready", schema.condition_path("Ready")),
            _age_column(),
            schema.column("Weight", ".spec.weight", kind="integer", wide=True),
            schema.column("CPU", ".status.resources.cpu", wide=True),
            schema.column("Memory", ".status.resources.memory", wide=True),
        ],
        categories=_CATEGORIES,
    )
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.nodes"}
    crd["spec"]["versions"][0]["subresources"]["scale"] = scale
    return crd


# EC2NodeClass


def _selector_terms(what: str, id_prefix: str, *others: str) -> JSON:
    """Return a list of terms that select by ID, by tags or by one of the ``others``."""
    tags = schema.map_type(
        schema.string() | _NOT_EMPTY, "Tags that must all match; * is any value."
    )
    set_rules(tags, cel_rule("!('' in self)", "a key is empty", "specify a key"))
    term = schema.object_type(
        id=schema.string() | {"pattern": f"^{id_prefix}-[0-9a-z]+$"},
        tags=tags | {"maxProperties": node_class.MAX_TERM_TAGS},
    )
    term["properties"] |= {name: schema.string() for name in others}
    selecting = [name for name in term["properties"] if name != "owner"]
    set_rules(
        term,
        cel_rule(
            " || ".join(f"has(self.{name})" for name in selecting),
            "the term is empty",
            f"set one of {', '.join(selecting)}",
        ),
        cel_rule(
            "!has(self.id) || " + " && ".join(f"!has(self.{name})" for name in ("tags", *others)),
            "cannot be combined with other fields",
            "move it to a term of its own",
            at=".id",
        ),
    )
    terms = schema.array_type(term, f"Selects the {what} that match any of the terms.")
    return terms | {"minItems": 1, "maxItems": node_class.MAX_TERMS}


def _ami_selector_terms() -> JSON:
    terms = _selector_terms("images", "ami", "alias", "name", "owner", "ssmParameter")
    terms["items"]["properties"]["alias"] |= {
        "description": "An EKS optimized image as family@version, e.g. al2023@latest.",
        "pattern": node_class.ALIAS_PATTERN,
        "maxLength": 30,
    }
    alone = " && ".join(f"!has(t.{name})" for name in ("tags", "name", "owner", "ssmParameter"))
    return set_rules(
        terms,
        cel_rule(
            f"self.all(t, !has(t.alias) || self.size() == 1 && {alone})",
            "an alias cannot be combined with other terms or fields",
            "remove the alias, or the others",
        ),
    )


def _kubelet() -> JSON:
    kubelet = schema.kubelet("Kubelet configuration.")
    rules.add_kubelet_rules(kubelet)
    fields = kubelet["properties"]
    del fields["containerRuntime"]
    # These fields may hold CEL expressions.
    fields["maxPods"] = schema.quantity() | {"minimum": 0}
    for name in ("kubeReserved", "systemReserved"):
        fields[name]["additionalProperties"]["pattern"] = "^[^-]"
    return kubelet | _KEEP_UNKNOWN


def _metadata_options() -> JSON:
    options = schema.metadata_options()
    rules.add_metadata_rules(options)
    for name, value in node_class.METADATA_DEFAULTS.items():
        options["properties"][name]["default"] = value
    return options | {"default": dict(node_class.METADATA_DEFAULTS)}


def _block_device_mappings() -> JSON:
    mappings = schema.block_device_mappings()
    rules.add_volume_rules(mappings)
    del mappings["items"]["required"]
    fields = mappings["items"]["properties"]
    fields["rootVolume"] = schema.boolean("Whether the volume holds the kubelet's directory.")
    fields["ebs"]["properties"]["volumeInitializationRate"] = schema.integer(
        "MiB per second at which the snapshot is loaded.", bits=32, minimum=100, maximum=300
    )
    fields["ebs"]["x-kubernetes-validations"].append(
        cel_rule(
            "!has(self.volumeInitializationRate) || has(self.snapshotID)",
            "requires snapshotID",
            "remove it, or set snapshotID",
            at=".volumeInitializationRate",
        )
    )
    return set_rules(
        mappings | {"maxItems": node_class.MAX_BLOCK_DEVICES},
        cel_rule(
            "self.filter(m, has(m.rootVolume) && m.rootVolume).size() <= 1",
            "more than one mapping has rootVolume",
            "keep it on one",
        ),
    )


def _instance_tags() -> JSON:
    reserved = tuple(sorted(names.V1_RESTRICTED_TAGS))
    return set_rules(
        schema.map_type(schema.string(), "Tags of the instance."),
        cel_rule("!('' in self)", "a key is empty", "specify a key"),
        cel_rule(
            f"{cel_list(reserved)}.all(k, !(k in self))"
            f" && !self.exists(k, k.startsWith({cel_string(names.RESTRICTED_TAG_PREFIX)}))",
            f"a tag is reserved for identifying instances ({', '.join(reserved)}, "
            f"{names.RESTRICTED_TAG_PREFIX}...)",
            "remove it",
        ),
    )


_ALIAS_MATCHES_FAMILY = " || ".join(
    f"self.amiFamily == '{family}' && t.alias.startsWith('{prefix}@')"
    for prefix, family in node_class.ALIAS_FAMILIES.items()
)
_CLASS_RULES = (
    cel_rule(
        "has(self.role) != has(self.instanceProfile)",
        "expected exactly one of role and instanceProfile",
        "set one of them",
        at=".role",
    ),
    cel_rule(
        "has(self.amiFamily) || self.amiSelectorTerms.exists(t, has(t.alias))",
        "required without an alias",
        "set it, or select the image by alias",
        at=".amiFamily",
    ),
    cel_rule(
        "!has(self.amiFamily) || self.amiFamily == 'Custom'"
        f" || self.amiSelectorTerms.all(t, !has(t.alias) || {_ALIAS_MATCHES_FAMILY})",
        "differs from the family of the alias",
        "remove it, or set it to Custom",
        at=".amiFamily",
    ),
)


def _node_class_spec() -> JSON:
    unsupported = "Only Karpenter supports this field."
    families = [*node_class.ALIAS_FAMILIES.values(), ec2.CUSTOM_AMI_FAMILY]
    spec = schema.object_type(
        required=("subnetSelectorTerms", "securityGroupSelectorTerms", "amiSelectorTerms"),
        subnetSelectorTerms=_selector_terms("subnets", "subnet"),
        securityGroupSelectorTerms=_selector_terms("security groups", "sg", "name"),
        amiSelectorTerms=_ami_selector_terms(),
        amiFamily=schema.string("Format of the user data; unset: that of the alias.")
        | {"enum": families},
        role=schema.string("IAM role, for which an instance profile is created.") | _NOT_EMPTY,
        instanceProfile=schema.string("Existing IAM instance profile.") | _NOT_EMPTY,
        tags=_instance_tags(),
        kubelet=_kubelet(),
        blockDeviceMappings=_block_device_mappings(),
        instanceStorePolicy=schema.string("RAID0 gives pods the local NVMe disks.")
        | {"enum": ["RAID0"]},
        metadataOptions=_metadata_options(),
        userData=schema.string("User data passed to the instance at boot."),
        context=schema.string("Context field of the EC2 Fleet request."),
        detailedMonitoring=schema.boolean("Enables one-minute CloudWatch monitoring."),
        associatePublicIPAddress=schema.boolean("Unset: the subnet decides."),
        ipPrefixCount=schema.integer("Prefixes of the network interface.", bits=32, minimum=0),
        capacityReservationSelectorTerms=schema.array_type(schema.free_form(unsupported)),
        networkInterfaces=schema.array_type(schema.free_form(unsupported)),
        placementGroupSelector=schema.free_form(unsupported),
        connectionTracking=schema.free_form(unsupported),
        cpuOptions=schema.free_form(unsupported),
    )
    return set_rules(spec, *_CLASS_RULES)


def ec2_node_class_crd() -> JSON:
    image = schema.object_type(
        id=schema.string(),
        name=schema.string(),
        deprecated=schema.boolean(),
        requirements=schema.requirements(),
    )
    status = schema.object_type(
        subnets=schema.array_type(
            schema.object_type(id=schema.string(), zone=schema.string(), zoneID=schema.string())
        ),
        securityGroups=schema.array_type(
            schema.object_type(id=schema.string(), name=schema.string())
        ),
        amis=schema.array_type(image),
        instanceProfile=schema.string("Instance profile of new instances."),
        capacityReservations=schema.array_type(schema.free_form("Written by Karpenter.")),
        conditions=_conditions(),
    )
    description = "Configures how AWS instances are launched."
    return schema.definition(
        f"{names.AWS_GROUP}/v1",
        "EC2NodeClass",
        schema=schema.schema(description, _node_class_spec(), status | _KEEP_UNKNOWN),
        columns=[
            schema.column("Ready", schema.condition_path("Ready")),
            _age_column(),
            schema.column("Role", ".spec.role", wide=True),
        ],
        short_names=("ec2nc", "ec2ncs"),
        categories=_CATEGORIES,
    )
