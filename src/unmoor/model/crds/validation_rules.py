"""Server-side validation of the CRDs, mirroring each kind's ``validate``.

Bounds, patterns and enums go into the schema; rules over several fields or map keys use CEL. The
API server rejects rules whose estimated cost is too high, so every collection that a rule iterates
has a size limit. :data:`CODE_ONLY_CHECKS` lists what neither can express.

Controllers must still call ``validate``, since an object may be older than the rules.
"""

from unmoor.model import names, requirement, validation
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter import ec2, kubelet, node_template

CODE_ONLY_CHECKS = (
    ("any", "a missing `spec`", "an existing object without one could no longer be deleted"),
    ("Provisioner", "the fields of `spec.provider`", "a CEL rule cannot inspect an untyped field"),
    (
        "Provisioner",
        "a quantity too large for 64 bits, a duration beyond 292 years",
        "a pattern checks only the syntax, not the value",
    ),
    (
        "Provisioner",
        "a key whose part before `/` is longer than 253 characters",
        "only the whole length has a limit",
    ),
    ("Machine", "everything", "users do not write Machines; errors are reported on the Machine"),
)
"""The checks that only the controller makes, as (kind, what is checked, why the CRD does not)."""

_NUMBER = r"([0-9]+(\.[0-9]*)?|\.[0-9]+)"
_ZERO = r"(0+(\.0*)?|\.0+)"
_UNITS = r"([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?"
_NAME = r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
_MICRO = "\u00b5\u03bc"  # the micro sign and the Greek letter
_PART = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
QUALIFIED_NAME = rf"^({_PART}(\.{_PART})*/)?{_NAME}$"
LABEL_VALUE = rf"^({_NAME})?$"
_AMOUNT = rf"(\+?{_NUMBER}|-{_ZERO}){_UNITS}"
AMOUNT = rf"^{_AMOUNT}$"
THRESHOLD = rf"^({_AMOUNT}|(0*100(\.0*)?|0*[0-9]{{1,2}}(\.[0-9]*)?|\.[0-9]+)%)$"
DURATION = rf"^\+?(0|({_NUMBER}(ns|[u{_MICRO}]s|ms|s|m|h))+)$"

MAX_KEY_CHARS = names.MAX_PREFIX_CHARS + 1 + names.MAX_NAME_CHARS
_DOMAIN_REMEDY = "use a label in your own domain, or in node-restriction.kubernetes.io"


def add_provisioner_rules(spec: JSON) -> JSON:
    fields = spec["properties"]
    _add_label_rules(fields["labels"])
    for name in ("taints", "startupTaints"):
        _add_taint_rules(fields[name])
    _add_requirement_rules(fields["requirements"])
    add_kubelet_rules(fields["kubeletConfiguration"])
    fields["providerRef"]["properties"]["name"]["minLength"] = 1
    add_amount_rules(fields["limits"]["properties"]["resources"])
    return set_rules(spec, *_PROVISIONER_RULES)


def add_node_template_rules(spec: JSON) -> JSON:
    fields = spec["properties"]
    spec["required"] = ["subnetSelector"]
    fields["subnetSelector"]["minProperties"] = 1
    for name in node_template.ID_FORMATS:
        _add_selector_rules(fields[name], node_template.ID_FORMATS[name].pattern)
    fields["amiFamily"]["enum"] = list(node_template.AMI_FAMILIES)
    add_metadata_rules(fields["metadataOptions"])
    add_volume_rules(fields["blockDeviceMappings"])
    set_rules(fields["tags"], *_TAG_RULES)
    return set_rules(spec, *_TEMPLATE_RULES)


def cel_rule(expression: str, problem: str, remedy: str, *, at: str = "") -> JSON:
    """Build a CEL rule; ``at`` is the field path that a failure is reported on."""
    rule: JSON = {"rule": expression, "message": f"{problem}; {remedy}"}
    return rule | {"fieldPath": at} if at else rule


def set_rules(schema: JSON, *rules: JSON) -> JSON:
    schema["x-kubernetes-validations"] = [dict(rule) for rule in rules]
    return schema


def cel_string(value: str) -> str:
    escaped = value.replace("\\", "\\\\").replace("'", "\\'")
    return f"'{escaped}'"


def cel_list(values: tuple[str, ...]) -> str:
    return f"[{', '.join(cel_string(value) for value in values)}]"


def _cel_unrestricted(key: str, *, allowed: tuple[str, ...]) -> str:
    """Return the CEL equivalent of ``names.check_restricted_label``."""
    restricted = "|".join(domain.replace(".", r"\.") for domain in names.RESTRICTED_DOMAINS)
    exempt = "|".join(d.replace(".", r"\.") for d in sorted(names.RESTRICTED_DOMAIN_EXCEPTIONS))
    restricted_re = cel_string(rf"^([^/]*\.)?({restricted})/")
    exempt_re = cel_string(f"^({exempt})/")
    return (
        f"{key} in {cel_list(allowed)} || !{key}.matches({restricted_re}) || "
        f"{key}.matches({exempt_re})"
    )


# Provisioner

_SAME_TAINT = "a.key == b.key && (has(a.effect) ? a.effect : '') == (has(b.effect) ? b.effect : '')"
_PROVISIONER_RULES = (
    cel_rule(
        "!has(self.ttlSecondsAfterEmpty) || !has(self.consolidation)"
        " || !has(self.consolidation.enabled) || !self.consolidation.enabled",
        "conflicts with consolidation.enabled, which also removes empty nodes",
        "remove ttlSecondsAfterEmpty, or set consolidation.enabled to false",
        at=".ttlSecondsAfterEmpty",
    ),
    cel_rule(
        "!has(self.provider) || !has(self.providerRef)",
        "expected exactly one of provider and providerRef, got both",
        "remove spec.provider",
        at=".provider",
    ),
    cel_rule(
        "has(self.provider) || has(self.providerRef)",
        "missing one of provider and providerRef",
        "reference a node template",
        at=".providerRef",
    ),
    *(
        cel_rule(
            f"!has(self.{name}) || self.{name}.all(a, self.{name}.exists_one(b, {_SAME_TAINT}))",
            "duplicate key and effect",
            "remove one of them",
            at=f".{name}",
        )
        for name in ("taints", "startupTaints")
    ),
    cel_rule(
        "!has(self.taints) || !has(self.startupTaints)"
        f" || self.taints.all(a, !self.startupTaints.exists(b, {_SAME_TAINT}))",
        "duplicates a key and effect in taints",
        "remove one of them",
        at=".startupTaints",
    ),
)


def _add_label_rules(schema: JSON) -> None:
    schema["maxProperties"] = validation.MAX_LABELS
    schema["additionalProperties"] |= {"pattern": LABEL_VALUE, "maxLength": names.MAX_NAME_CHARS}
    set_rules(
        schema,
        cel_rule(
            f"!({cel_string(names.PROVISIONER_NAME)} in self)",
            f"{names.PROVISIONER_NAME} is set automatically",
            "remove it",
        ),
        cel_rule(
            f"self.all(k, k.matches({cel_string(QUALIFIED_NAME)}))",
            "a key is not a qualified name, e.g. team or example.com/team",
            "rename the key",
        ),
        cel_rule(
            "self.all(k, "
            f"{_cel_unrestricted('k', allowed=tuple(sorted(names.WELL_KNOWN_LABELS)))})",
            f"a label is in a restricted domain ({', '.join(names.RESTRICTED_DOMAINS)})",
            _DOMAIN_REMEDY,
        ),
    )


def _add_taint_rules(schema: JSON) -> None:
    schema["maxItems"] = validation.MAX_TAINTS
    fields = schema["items"]["properties"]
    fields["key"] |= {"pattern": QUALIFIED_NAME, "maxLength": MAX_KEY_CHARS}
    fields["value"] |= {"pattern": LABEL_VALUE, "maxLength": names.MAX_NAME_CHARS}
    fields["effect"]["enum"] = ["", *taint.EFFECTS]


def _add_requirement_rules(schema: JSON) -> None:
    schema["maxItems"] = validation.MAX_REQUIREMENTS
    fields = schema["items"]["properties"]
    fields["key"] |= {"pattern": QUALIFIED_NAME, "maxLength": MAX_KEY_CHARS}
    fields["operator"]["enum"] = list(requirement.OPERATORS)
    fields["values"]["items"] |= {"pattern": LABEL_VALUE, "maxLength": names.MAX_NAME_CHARS}
    allowed = tuple(sorted({*names.WELL_KNOWN_LABELS, *names.LABEL_ALIASES}))
    set_rules(
        schema["items"],
        cel_rule(
            f"self.key != {cel_string(names.PROVISIONER_NAME)}",
            "this label is set automatically",
            "remove it",
            at=".key",
        ),
        cel_rule(
            _cel_unrestricted("self.key", allowed=allowed),
            f"the label is in a restricted domain ({', '.join(names.RESTRICTED_DOMAINS)})",
            _DOMAIN_REMEDY,
            at=".key",
        ),
        cel_rule(
            "self.operator != 'In' || has(self.values) && self.values.size() > 0",
            "In has no values",
            "specify at least one",
            at=".values",
        ),
        cel_rule(
            "!(self.operator in ['Gt', 'Lt']) || has(self.values) && self.values.size() == 1"
            f" && self.values[0].matches('^{validation.BOUND_PATTERN}$')",
            f"Gt and Lt require {validation.BOUND_DESCRIPTION}",
            "specify exactly one, e.g. [8]",
            at=".values",
        ),
    )


def add_amount_rules(schema: JSON) -> None:
    schema["additionalProperties"] |= {"pattern": AMOUNT, "minimum": 0}


# Kubelet


def add_kubelet_rules(schema: JSON) -> None:
    fields = schema["properties"]
    fields["evictionMaxPodGracePeriod"]["minimum"] = 0
    for name in ("kubeReserved", "systemReserved"):
        add_amount_rules(fields[name])
        set_rules(
            fields[name], _allowed_keys_rule(kubelet.RESERVABLE, "a resource cannot be reserved")
        )
    for name in ("evictionHard", "evictionSoft", "evictionSoftGracePeriod"):
        pattern = DURATION if name == "evictionSoftGracePeriod" else THRESHOLD
        fields[name]["additionalProperties"]["pattern"] = pattern
        signal_rule = _allowed_keys_rule(kubelet.EVICTION_SIGNALS, "unknown eviction signal")
        set_rules(fields[name], signal_rule)
    set_rules(schema, *_KUBELET_RULES)


def _allowed_keys_rule(allowed: tuple[str, ...], problem: str) -> JSON:
    return cel_rule(
        f"self.all(k, k in {cel_list(allowed)})", problem, f"use only {', '.join(allowed)}"
    )


def _subset_rule(name: str, other: str) -> JSON:
    return cel_rule(
        f"!has(self.{name}) || self.{name}.all(k, has(self.{other}) && k in self.{other})",
        f"a signal is missing from {other}",
        "set both, or remove this",
        at=f".{name}",
    )


_KUBELET_RULES = (
    _subset_rule("evictionSoft", "evictionSoftGracePeriod"),
    _subset_rule("evictionSoftGracePeriod", "evictionSoft"),
    cel_rule(
        "!has(self.imageGCHighThresholdPercent) || !has(self.imageGCLowThresholdPercent)"
        " || self.imageGCHighThresholdPercent >= self.imageGCLowThresholdPercent",
        "must not be below imageGCLowThresholdPercent",
        "raise it, or lower the low threshold",
        at=".imageGCHighThresholdPercent",
    ),
)

# Node template

_LAUNCH_TEMPLATE_CONFLICTS = {
    "securityGroupSelector": "self.securityGroupSelector.size() == 0",
    "metadataOptions": "",
    "amiFamily": "",
    "instanceProfile": "",
    "blockDeviceMappings": "self.blockDeviceMappings.size() == 0",
    "userData": "",
    "amiSelector": "self.amiSelector.size() == 0",
}
"""The fields that conflict with launchTemplate.

Each value is a CEL condition under which the field is allowed anyway, or "" if it never is.
"""
_TEMPLATE_RULES = (
    cel_rule(
        "has(self.launchTemplate)"
        " || has(self.securityGroupSelector) && self.securityGroupSelector.size() > 0",
        "required",
        "select security groups by tag or ID, or set launchTemplate",
        at=".securityGroupSelector",
    ),
    cel_rule(
        f"!has(self.amiFamily) || self.amiFamily != {cel_string(ec2.CUSTOM_AMI_FAMILY)}"
        " || has(self.amiSelector) && self.amiSelector.size() > 0",
        "amiFamily Custom has no default image",
        "set amiSelector",
        at=".amiSelector",
    ),
    *(
        cel_rule(
            f"!has(self.launchTemplate) || !has(self.{name})" + (f" || {exempt}" if exempt else ""),
            "cannot be combined with launchTemplate",
            f"remove {name}, or launchTemplate",
            at=f".{name}",
        )
        for name, exempt in _LAUNCH_TEMPLATE_CONFLICTS.items()
    ),
)
_TAG_RULES = (
    cel_rule("!('' in self)", "a key is empty", "specify a key"),
    cel_rule(
        f"{cel_list(tuple(sorted(names.RESTRICTED_TAGS)))}.all(k, !(k in self))"
        f" && !self.exists(k, k.startsWith({cel_string(names.RESTRICTED_TAG_PREFIX)}))",
        f"a tag is reserved for identifying instances ({', '.join(sorted(names.RESTRICTED_TAGS))}, "
        f"{names.RESTRICTED_TAG_PREFIX}...)",
        "remove it",
    ),
)


def _add_selector_rules(schema: JSON, id_re: str) -> None:
    ids = cel_list(ec2.ID_FILTERS)
    list_re = rf"^\s*{id_re}\s*(,\s*{id_re}\s*)*$"
    set_rules(
        schema,
        cel_rule(
            "self.all(k, k != '' && self[k] != '')",
            "a key or a value is empty",
            "specify both; '*' selects any value of a tag",
        ),
        cel_rule(
            f"self.size() < 2 || {ids}.all(k, !(k in self))",
            "IDs cannot be combined with other keys",
            "use either IDs or other keys",
        ),
        cel_rule(
            f"{ids}.all(k, !(k in self) || self[k] == '' || "
            f"self[k].matches({cel_string(list_re)}))",
            "invalid ID",
            f"IDs begin with {id_re.partition('[')[0]}",
        ),
    )


def add_metadata_rules(schema: JSON) -> None:
    options = schema["properties"]
    options["httpEndpoint"]["enum"] = list(ec2.HTTP_ENDPOINT_STATES)
    options["httpProtocolIPv6"]["enum"] = list(ec2.HTTP_ENDPOINT_STATES)
    options["httpTokens"]["enum"] = list(ec2.HTTP_TOKENS_STATES)
    hops = options["httpPutResponseHopLimit"]
    hops |= {"minimum": ec2.MIN_HOP_LIMIT, "maximum": ec2.MAX_HOP_LIMIT}


def add_volume_rules(schema: JSON) -> None:
    schema["maxItems"] = node_template.MAX_BLOCK_DEVICES
    mapping = schema["items"]
    mapping["required"] = ["deviceName", "ebs"]
    mapping["properties"]["deviceName"]["minLength"] = 1
    volume = mapping["properties"]["ebs"]
    fields = volume["properties"]
    fields["volumeType"]["enum"] = list(ec2.VOLUME_TYPES)
    fields["volumeSize"] |= {"pattern": AMOUNT, "maxLength": 64}
    min_size, max_size = (
        f"quantity({cel_string(size)})" for size in (ec2.MIN_VOLUME_SIZE, ec2.MAX_VOLUME_SIZE)
    )
    size = "quantity(string(self.volumeSize))"
    set_rules(
        volume,
        cel_rule(
            "has(self.volumeSize) || has(self.snapshotID) && self.snapshotID != ''",
            "volumeSize or snapshotID is required",
            "set one of them",
            at=".volumeSize",
        ),
        cel_rule(
            "!has(self.volumeSize) || !isQuantity(string(self.volumeSize))"
            f" || {size}.compareTo({min_size}) >= 0 && {size}.compareTo({max_size}) <= 0",
            "outside the EBS size range",
            f"use {ec2.MIN_VOLUME_SIZE} to {ec2.MAX_VOLUME_SIZE}",
            at=".volumeSize",
        ),
    )
