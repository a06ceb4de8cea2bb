"""Hashes the static fields of NodePools and NodeClasses for drift detection.

Equivalent specs hash the same: order, empty values and explicit provider defaults are ignored, and
quantities, thresholds and durations are compared by value, so 1Gi equals 1024Mi. 0 and false
are significant, since the kubelet does not treat them as unset.

Each hash has a version prefix. A hash of another version or program is not comparable.
"""

import hashlib
from collections.abc import Iterable
from typing import Any

import msgspec

from unmoor.model import duration, names, quantity
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.ec2 import BlockDeviceMapping, MetadataOptions
from unmoor.model.karpenter.kubelet import KubeletConfiguration, is_percentage
from unmoor.model.karpenter.node_class import NodeClass, parse_kubelet
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.memo import memoize_object
from unmoor.model.resources import Quantities

VERSION = "unmoor-3-"
"""The prefix of every hash. Increment it whenever the hash of an unchanged spec changes."""
DIGITS = 16
"""A hash has this many hex digits. 64 bits are enough against accidental collisions."""
MAX_SHOWN_CHARS = 120
"""``serialize_fields`` stores a digest in place of a longer value."""
REDACTED_FIELDS = frozenset({"userData"})
METADATA_DEFAULTS = {
    "httpEndpoint": "enabled",
    "httpProtocolIPv6": "disabled",
    "httpPutResponseHopLimit": 2,
    "httpTokens": "required",
}

type StaticFields = dict[str, Any]
"""Normalized values by field name, without empty ones."""


@memoize_object
def node_pool_hash(node_pool: NodePool) -> str:
    return hash_fields(node_pool_fields(node_pool))


@memoize_object
def node_class_hash(node_class: NodeClass) -> str:
    return hash_fields(node_class_fields(node_class))


def hash_fields(fields: StaticFields) -> str:
    return VERSION + _hex_digest(fields)


def is_current(text: str) -> bool:
    return text.startswith(VERSION)


@memoize_object
def node_pool_fields(node_pool: NodePool) -> StaticFields:
    meta, spec = node_pool.spec.template.metadata, node_pool.spec.template.spec
    static: dict[str, Any] = {
        "annotations": meta.annotations,
        "labels": _normalize_labels(meta.labels),
        "taints": _normalize_taints(spec.taints),
        "startupTaints": _normalize_taints(spec.startup_taints),
        "kubeletConfiguration": _normalize_kubelet(spec.kubelet),
        "terminationGracePeriod": _normalize_duration(spec.termination_grace_period),
    }
    if node_pool.is_v1:
        # A NodeClaim has its own copy of these, so only a new node takes up a change.
        ref = node_pool.node_class_ref
        static["nodeClassRef"] = ref and ref.name
        static["expireAfter"] = _normalize_duration(node_pool.expire_after)
    return _without_empty(static)


@memoize_object
def node_class_fields(node_class: NodeClass) -> StaticFields:
    """The fields that an AWSNodeTemplate lacks are empty for it, and so do not affect its hash."""
    spec, kubelet = node_class.spec, parse_kubelet(node_class.spec)
    static = {
        "role": spec.role,
        "kubelet": _normalize_kubelet(kubelet.config) | kubelet.expressions | kubelet.extras,
        "instanceStorePolicy": spec.instance_store_policy,
        "associatePublicIPAddress": spec.associate_public_ip_address,
        "instanceProfile": spec.instance_profile,
        "amiFamily": node_class.ami_family,
        "userData": spec.user_data,
        "context": spec.context,
        "tags": spec.tags,
        "metadataOptions": _normalize_metadata_options(node_class.metadata_options),
        "blockDeviceMappings": _normalize_mappings(spec.block_device_mappings),
        "detailedMonitoring": spec.detailed_monitoring or None,
    }
    return _without_empty(static)


def serialize_fields(fields: StaticFields) -> dict[str, str]:
    """Return each static field as text, so that a later change can be described.

    Long fields and user data, which may hold secrets, are stored as digests.
    """
    texts = {name: msgspec.json.encode(v, order="sorted").decode() for name, v in fields.items()}
    return {
        name: f"#{_hex_digest({name: fields[name]})}"
        if name in REDACTED_FIELDS or len(text) > MAX_SHOWN_CHARS
        else text
        for name, text in texts.items()
    }


def _hex_digest(fields: StaticFields) -> str:
    text = msgspec.json.encode(fields, order="sorted")
    return hashlib.sha256(text).hexdigest()[:DIGITS]


def _normalize_metadata_options(options: MetadataOptions | None) -> StaticFields:
    if options is None:
        return dict(METADATA_DEFAULTS)
    return _without_empty(msgspec.to_builtins(options))


def _normalize_mappings(mappings: Iterable[BlockDeviceMapping]) -> list[StaticFields]:
    normalized = []
    for mapping in mappings:
        fields = _without_empty(msgspec.to_builtins(mapping))
        size = mapping.ebs.volume_size if mapping.ebs is not None else None
        if size is not None:
            fields["ebs"] = {**fields["ebs"], **_normalize_amounts({"volumeSize": size})}
        normalized.append(fields)
    return sorted(normalized, key=lambda item: msgspec.json.encode(item, order="sorted"))


def _normalize_labels(labels: dict[str, str]) -> dict[str, str]:
    """Replace aliases by the stable key, unless the aliases of one label have different values."""
    values: dict[str, set[str]] = {}
    for name, value in labels.items():
        values.setdefault(names.normalize_label(name), set()).add(value)
    unambiguous = {key for key, seen in values.items() if len(seen) == 1}
    return {
        key if (key := names.normalize_label(name)) in unambiguous else name: value
        for name, value in labels.items()
    }


def _normalize_taints(taints: Iterable[Taint]) -> list[tuple[str, str, str]]:
    return sorted((taint.key, taint.effect, taint.value) for taint in taints)


def _normalize_kubelet(kubelet: KubeletConfiguration | None) -> dict[str, Any]:
    if kubelet is None:
        return {}
    raw: dict[str, Any] = msgspec.to_builtins(kubelet)
    normalized = {
        "clusterDNS": sorted(kubelet.cluster_dns),
        "kubeReserved": _normalize_amounts(kubelet.kube_reserved),
        "systemReserved": _normalize_amounts(kubelet.system_reserved),
        "evictionHard": _normalize_thresholds(kubelet.eviction_hard),
        "evictionSoft": _normalize_thresholds(kubelet.eviction_soft),
        "evictionSoftGracePeriod": _normalize_durations(kubelet.eviction_soft_grace_period),
    }
    return _without_empty({**raw, **normalized})


def _normalize_amounts(quantities: Quantities) -> dict[str, str]:
    """Return each quantity in nano units, or unchanged if it is invalid.

    The results are strings, because an amount may be too large for a JSON number.
    """
    return {
        name: str(quantity.parse(value) if quantity.is_quantity(value) else value)
        for name, value in quantities.items()
    }


def _normalize_thresholds(thresholds: dict[str, str]) -> dict[str, str]:
    percentages = {
        name: f"{quantity.parse(value.removesuffix('%'))}%"
        for name, value in thresholds.items()
        if value.endswith("%") and is_percentage(value)
    }
    return _normalize_amounts(thresholds) | percentages


def _normalize_durations(durations: dict[str, str]) -> dict[str, str]:
    return {name: _normalize_duration(value) for name, value in durations.items()}


def _normalize_duration(value: str) -> str:
    try:
        return f"{duration.parse(value)}s"
    except duration.DurationError:
        return value


def _without_empty(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value not in ({}, [], "", None)}
