"""Anonymizes the objects of a dump with order-preserving pseudonyms.

Every string is replaced unless a rule here keeps it, so an unknown field never leaks. Kept are
enums, quantities, times, well-known labels and the numbers that Gt and Lt compare. Messages are
dropped, except for the kubelet's fixed shutdown messages and the amounts of an exceeded quota.
Structured values are parsed and re-encoded, never copied.
"""

import json
import re
import uuid
from collections.abc import Callable, Container, Iterable
from functools import cache
from ipaddress import IPv4Address
from itertools import count
from string import ascii_lowercase, digits
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.drain.clients import waits
from unmoor.drain.surges import surge_eligibility
from unmoor.model import descheduler, duration, names, requirement, spelling, usage_record
from unmoor.model.annotation_lists import ListError, load_items
from unmoor.model.capacity_buffer import ACTIVE_CAPACITY
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config import commitments
from unmoor.model.config.commitments_file import CommitmentError, parse_commitments
from unmoor.model.config.parsers import parse_names
from unmoor.model.core import mount_pods
from unmoor.model.core.admission import POD_RESOURCES
from unmoor.model.core.devices import Device
from unmoor.model.core.meta import JSON, ObjectMeta
from unmoor.model.core.network import IP_TARGET_ANNOTATIONS
from unmoor.model.core.node import Node
from unmoor.model.core.pod_spec import (
    CDI_DIRECTORY,
    IMAGE_NOT_FOUND,
    KUBELET_PLUGINS,
    PLUGIN_REGISTRY,
    ContainerStateDetails,
    HostPathSource,
    Volume,
)
from unmoor.model.core.quota import parse_quota_refusal
from unmoor.model.core.storage import RESOURCE_EXHAUSTED, VolumeError
from unmoor.model.handover import SURGE_MARKS
from unmoor.model.karpenter.ec2 import ID_FILTERS
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import OLDER_VERSIONS
from unmoor.model.label_aliases import find_aliases
from unmoor.model.moment import rfc3339
from unmoor.model.state import pause
from unmoor.model.validation import ONE_INTEGER
from unmoor.policy.expiration import expiry
from unmoor.policy.health import alerts
from unmoor.policy.repair import node_health
from unmoor.policy.schedules import domains
from unmoor.policy.shutdown import agent_annotation, out_of_service_taint, status
from unmoor.policy.shutdown.out_of_service_taint import TAINT
from unmoor.policy.shutdown.volumes import from_unique_name
from unmoor.reports.dump.anonymize_devices import DeviceAnonymizer
from unmoor.snapshot.conversion import adoption, node_groups
from unmoor.snapshot.types import INPUT_KINDS, Inventory

_WORD = re.compile(r"[^-./:,= ]+")
_ALPHABET = digits + ascii_lowercase
_PIVOT = "replacement"
"""The name of a plan's new nodes. A pseudonym sorts on the same side of it as the original word."""
_FIRST_ADDRESS = IPv4Address("198.18.0.1")
"""The first substitute IP address, in the range that RFC 2544 reserves for tests."""


class Pseudonyms:
    """Pseudonyms that preserve sort order, since decisions break ties by name.

    Names are replaced word by word, so composed names (``namespace/name``, an ephemeral PVC) still
    match. A pseudonym is the word's rank among all words, so hashing guesses cannot reverse it.
    Until :meth:`assign`, each method records its input and returns it unchanged.
    """

    def __init__(self) -> None:
        self._names: dict[str, str] = {}
        self._uids: dict[str, str] = {}
        self._addresses: dict[str, str] = {}
        self._is_assigned = False

    def name(self, text: str) -> str:
        return self._look_up(self._names, text)

    def uid(self, text: str) -> str:
        """Return a UUID for a uid."""
        return self._look_up(self._uids, text)

    def address(self, text: str) -> str:
        """Return a substitute IP address; wildcard addresses are kept."""
        return text if text in {"0.0.0.0", "::"} else self._look_up(self._addresses, text)  # noqa: S104

    def _look_up(self, table: dict[str, str], text: str) -> str:
        if not text:
            return text
        return table[text] if self._is_assigned else table.setdefault(text, text)

    def assign(self, jittered: Container[str] = ()) -> None:
        """Assign pseudonyms to all recorded inputs. From now on, any other input raises
        KeyError.

        The ``jittered`` UIDs get pseudonyms with the same expiration jitter.
        """
        words = sorted({word for text in self._names for word in _WORD.findall(text)})
        width = len(_to_base36(len(words)))
        ranks = {
            word: ("n" if word < _PIVOT else "s") + _to_base36(rank).zfill(width)
            for rank, word in enumerate(words)
        }
        self._names = {text: _WORD.sub(lambda word: ranks[word[0]], text) for text in self._names}
        for rank, text in enumerate(sorted(self._uids), start=1):
            options = (str(uuid.UUID(int=low, version=4)) for low in count(rank << 96))
            slot = expiry.get_slot(text) if text in jittered else None
            self._uids[text] = next(u for u in options if slot in {None, expiry.get_slot(u)})
        for rank, text in enumerate(sorted(self._addresses)):
            self._addresses[text] = str(_FIRST_ADDRESS + rank)
        self._is_assigned = True


def _to_base36(number: int) -> str:
    quotient, digit = divmod(number, len(_ALPHABET))
    return (_to_base36(quotient) if quotient else "") + _ALPHABET[digit]


SHUTDOWN_ANNOTATIONS = (names.SHUTDOWN_CONFIG, names.OUT_OF_SERVICE_RECORD)
_SHUTDOWN_MESSAGES = (status.TERMINATED_MESSAGE, status.REJECTED_MESSAGE, status.NOT_READY_MESSAGE)
_WITHHELD = "the details are withheld"


def match_shutdown_message(text: object) -> str:
    """Return the kubelet's fixed shutdown message that ``text`` ends with, else ""."""
    return next((fixed for fixed in _SHUTDOWN_MESSAGES if str(text).endswith(fixed)), "")


def anonymize_shutdown_annotation(key: str, value: str, rename: Callable[[str], str]) -> str:
    node = Node(metadata=ObjectMeta(name="", annotations={key: value}))
    if agent := agent_annotation.read_agent_annotation(node):
        error = agent.error and _WITHHELD
        return agent_annotation.encode(replace(agent, error=error, own_pod=rename(agent.own_pod)))
    if record := out_of_service_taint.read_taint_record(node):
        redacted = replace(record, proof=_WITHHELD, workloads=(), cluster=rename(record.cluster))
        return msgspec.json.encode(redacted).decode()
    return ""


def anonymize_volume_in_use(text: str, rename: Callable[[str], str]) -> str:
    """Return an entry of ``status.volumesInUse`` that still matches its PersistentVolume."""
    volume = from_unique_name(text)
    return replace(volume, handle=rename(volume.handle)).unique_name if volume else rename(text)


def anonymize_host_path(text: str, rename: Callable[[str], str]) -> str:
    """Anonymize a path, keeping what identifies a CSI node plugin."""
    for directory in filter(text.rstrip("/").endswith, (PLUGIN_REGISTRY, CDI_DIRECTORY)):
        return directory
    driver = HostPathSource(path=text).csi_driver
    return KUBELET_PLUGINS + driver if driver else rename(text)


_VERBATIM_FIELD = re.compile(
    r"requests|limits|capacity|allocatable|overhead|allocatedResources|(kube|system)Reserved|"
    r"eviction\w+|budgets|(consolidate|expire)After|terminationGracePeriod|m(in|axUn)[aA]vailable|"
    r"maxSurge|resourceVersion|\w+(Time|Timestamp|At|Since|PerHour)|timeAdded|zone|capacityType|"
    r"instanceTypes?|volumeSize|metadataOptions|alias|driver|attacher|(extendedR|r)esourceName|"
    r"deviceName|availabilityZone|zoneID|size|maxPods|price(Adjustment)?"
)
_ENUM_FIELD = re.compile(
    r"kind|type|status|state|phase|reason|operator|effect|protocol|\w+Policy|whenUnsatisfiable|method|"
    r"allocationMode|accessModes|volumeBindingMode|action|result|amiFamily|volumeType|containerRuntime"
)
_STANDARD_CONDITION = re.compile(
    r"(Containers)?Ready|Initialized|Pod(Scheduled|ResizePending|ResizeInProgress)|"
    r"PodReadyToStartContainers|"
    r"DisruptionTarget|(Memory|Disk|PID)Pressure|NetworkUnavailable|"
    r"(AcceleratedHardware|ContainerRuntime|Kernel|Networking|Storage)Ready|"
    r"KernelDeadlock|ReadonlyFilesystem"
)
"""The condition types of pods and nodes that are kept. Others may have user-chosen names."""
_DROPPED_FIELDS = {
    "message",
    "cause",
    "trigger",
    "summary",
    "replacementSummary",
    "priceBook",
    "clusterDNS",
}
_KEPT_VALUES = {
    "namespace": {names.NODE_LEASES},
    "provisioningStrategy": {ACTIVE_CAPACITY},
    "apiGroup": {"apps"},
    "apiGroups": {"*"},
    "operations": {"*", "CREATE", "UPDATE", "DELETE", "CONNECT"},
    "resources": set(POD_RESOURCES),
    "scope": {"*", "Cluster", "Namespaced"},
    "disruptionMode": {"Pod", "PodGroup"},
    "schedulerName": {"default-scheduler"},
    "priorityClassName": {names.SYSTEM_CLUSTER_CRITICAL, names.SYSTEM_NODE_CRITICAL},
    "apiVersion": {resource.api_version for resource in INPUT_KINDS.values()}
    | {f"{INPUT_KINDS[kind].group}/{v}" for kind, older in OLDER_VERSIONS.items() for v in older}
    | {
        "karpenter.sh/v1beta1",
        "extensions/v1beta1",
        "apps/v1beta1",
        "apps/v1beta2",
        "batch/v1beta1",
    },
    "group": {resource.group for resource in INPUT_KINDS.values()},
}
_KEPT_NAMES = {
    "PriorityClass": _KEPT_VALUES["priorityClassName"],
    "ConfigMap": {usage_record.CONFIG_MAP_NAME},
}
_DESCRIPTIVE_LABELS = {
    *(names.PROVIDER_LABELS - {names.PROVISIONER_NAME}),
    *names.LABEL_ALIASES,
    *names.SPOT_LABELS,
    names.GPU_PRESENT,
    names.INITIALIZED,
    names.REGISTERED,
    names.OBSERVED,
    names.POD_TEMPLATE_GENERATION,
}
"""Labels whose key and value are both kept."""
_KNOWN_KEYS = {
    *_DESCRIPTIVE_LABELS,
    *node_groups.GROUP_LABELS,
    *node_groups.SERVERLESS_LABELS,
    *node_groups.CONTROL_PLANE_LABELS,
    *adoption.DISRUPTION_TAINTS,
    *ID_FILTERS,
    *names.APPLICATION_LABELS,
    *names.GANG_LABELS,
    *mount_pods.VOLUME_KEYS,
    names.HOSTNAME,
    names.UNINITIALIZED,
    names.EXCLUDE_FROM_LOAD_BALANCERS,
    names.GPU,
    names.AUTO_MODE_CLASS,
    names.EC2_NODE_CLASS,
    "DeletionCandidateOfClusterAutoscaler",
    "metadata.name",
    "kubernetes.io/metadata.name",
    "pod-template-hash",
    "controller-revision-hash",
}
"""Keys of labels, taints and tags that are kept, even where their values are replaced."""
_SYSTEM_KEY = re.compile(
    r"(karpenter\.sh|(sim\.)?unmoor\.dev)/.*|kubernetes\.io/pvc?-protection|node\.kubernetes\.io/"
    r"(not-ready|unreachable|unschedulable|out-of-service|network-unavailable|\w+-pressure)"
)
_VERBATIM_ANNOTATIONS = {
    *IP_TARGET_ANNOTATIONS,
    names.ADOPTED,
    names.STATUS_CHECK_FAILED,
    names.WAITING_SINCE,
    names.ZONE_OUTAGES,
    names.DRAIN_DEADLINE,
    names.ROLLOUT_DEADLINE,
    names.ENFORCED_DEADLINE,
    names.PROVISIONER_HASH,
    names.NODE_TEMPLATE_HASH,
    names.NODE_POOL_HASH,
    names.NODE_CLASS_HASH,
    names.INHERITED_DRIFT,
    names.REPLACED_TYPES,
    names.LAST_POD_EVENT,
    names.OBSERVE,
    names.SURGE_SINCE,
    names.SURGE_REPLICAS,
    names.VOLUNTARY_DISRUPTION,
}
_FLAG_OR_NUMBER = re.compile(r"true|false|best-effort|on-completion|Never|-?[0-9]{1,10}(\.[0-9]+)?")
_AWS_ID = re.compile(r"\s*((?:subnet|sg|ami)-)([0-9a-z]+)\s*")
_ORDINAL = re.compile(r"-[0-9]+(?=-|$)")
_TAG_MAPS = ("tags", "subnetSelector", "securityGroupSelector", "amiSelector")


class Anonymizer:
    """Replaces the names in the objects of one inventory with consistent pseudonyms."""

    def __init__(
        self, inventory: Inventory, bodies: Iterable[JSON], types: Iterable[InstanceType] = ()
    ) -> None:
        """``bodies`` must include everything later passed to :meth:`anonymize_object`.

        The labels of the instance ``types`` and the aliases of the zone are kept, or requirements
        would no longer select them.
        """
        self._instance_type_labels = {key for t in types for key in t.labels}
        nodes, csi_nodes = (inventory.objects[kind].values() for kind in ("Node", "CSINode"))
        self._instance_type_labels.update(find_aliases(nodes, csi_nodes))
        self._pseudonyms = Pseudonyms()
        self._devices = DeviceAnonymizer(inventory)
        self._numeric_keys: set[str] = set()
        self._stateful_pods = {
            pod.name
            for pod in inventory.objects["Pod"].values()
            if (owner := pod.metadata.controller) and owner.kind == "StatefulSet"
        }
        self._deschedulers = {
            obj.uid
            for resource in descheduler.RESOURCES
            for obj in inventory.objects[resource.kind].values()
            if descheduler.is_descheduler(obj)
        }
        self._map_rules: dict[str, Callable[[Any], Any]] = {
            **dict.fromkeys(("labels", "matchLabels", "nodeSelector"), self._labels),
            **dict.fromkeys(_TAG_MAPS, self._tags),
            **dict.fromkeys(("moves", "leftOut", "launched", "homeless"), self._name_keyed_map),
            **dict.fromkeys(("revisions", "health", "nodePools"), self._name_keyed_map),
            "disruptedPods": lambda pods: {
                self.anonymize_name(name): at for name, at in pods.items()
            },
            "pods": lambda uids: {
                self.anonymize_name(name): self._value("uid", uid) for name, uid in uids.items()
            },
            "domains": self._domains,
            "annotations": self._annotations,
            "data": self._settings,
            "attributes": lambda _: {},
            "resources": lambda amounts: {k: v for k, v in amounts.items() if k != "claims"},
        }
        self._string_rules: dict[str, Callable[[str], str]] = {
            **dict.fromkeys(("uid", "machineUID"), self._pseudonyms.uid),
            **dict.fromkeys(("topologyKey", "matchLabelKeys", "mismatchLabelKeys"), self._key),
            **dict.fromkeys(("id", "image", "imageID", "subnet", "securityGroups"), self._aws_id),
            **dict.fromkeys(("finalizers", "topologyKeys"), self._key),
            "expression": self._devices.anonymize_selector,
            "hostIP": self._pseudonyms.address,
            "providerID": self._provider_id,
            "volumesInUse": lambda text: anonymize_volume_in_use(text, self.anonymize_name),
            "path": lambda text: anonymize_host_path(text, self.anonymize_name),
        }
        self._zones = {
            node.metadata.labels.get(names.ZONE) for node in inventory.objects["Node"].values()
        }
        for body in bodies:
            self.anonymize_object(body)
        self._pseudonyms.assign(_find_jittered_uids(inventory))

    def anonymize_name(self, text: str) -> str:
        """Return a name's pseudonym, keeping StatefulSet ordinals in pod and PVC names."""
        if not self._stateful_pods or not _ORDINAL.search(text):
            return self._pseudonyms.name(text)
        starts = [0, *(match.end() for match in re.finditer(r"[-/,]", text))]
        for ordinal in _ORDINAL.finditer(text):
            if any(text[start : ordinal.end()] in self._stateful_pods for start in starts):
                head, tail = text[: ordinal.start()], text[ordinal.end() :]
                return self._pseudonyms.name(head) + ordinal[0] + self._pseudonyms.name(tail)
        return self._pseudonyms.name(text)

    def anonymize_object(self, body: JSON) -> JSON:
        """Return an anonymized copy of an object that ``prune_object`` returned."""
        result: JSON = self._value("", body)
        kind, name = body.get("kind"), body.get("metadata", {}).get("name")
        if kind in INPUT_KINDS:
            result["apiVersion"] = INPUT_KINDS[kind].api_version
        if name in _KEPT_NAMES.get(str(kind), ()):
            result["metadata"]["name"] = name
        if kind in {"Pod", "Node"} and (conditions := result.get("status", {}).get("conditions")):
            conditions[:] = [c for c in conditions if _STANDARD_CONDITION.fullmatch(c["type"])]
        if body.get("metadata", {}).get("uid") in self._deschedulers:
            result["metadata"].setdefault("labels", {}).update(descheduler.LABELS)
        if kind == "Service" and (selector := body.get("spec", {}).get("selector")):
            result["spec"]["selector"] = self._labels(selector)
        if kind == "ResourceSlice":
            for index, device in enumerate(body.get("spec", {}).get("devices", ())):
                driver, typed = body["spec"].get("driver", ""), msgspec.convert(device, Device)
                attributes = self._devices.anonymize_attributes(driver, typed)
                result["spec"]["devices"][index]["attributes"] = attributes
        _keep_storage_drivers(body, result)
        _keep_storage_evidence(body, result)
        return result

    def _value(self, field: str, value: Any) -> Any:
        # The requests of a resource claim are a list with names, unlike those of a container.
        is_verbatim = _is_verbatim(field) and not (field == "requests" and isinstance(value, list))
        if not isinstance(value, str | list | dict) or is_verbatim:
            return value
        if isinstance(value, list):
            return [self._value("" if field == "requests" else field, item) for item in value]
        if isinstance(value, str):
            is_enum = value.isalnum() and _ENUM_FIELD.fullmatch(field)
            if is_enum or value in _KEPT_VALUES.get(field, ()):
                return value
            return self._string_rules.get(field, self.anonymize_name)(value)
        if field in self._map_rules:
            return self._map_rules[field](value)
        result = {
            key: self._value(key, item) for key, item in value.items() if key not in _DROPPED_FIELDS
        }
        if "emptyDir" in value and Volume(name=str(value.get("name"))).has_scratch_name:
            result["name"] = f"tmp-{result['name']}"
        if "message" in value and (message := match_shutdown_message(value["message"])):
            result["message"] = message
        elif "message" in value and (refusal := parse_quota_refusal(str(value["message"]))):
            quota = self.anonymize_name(refusal.quota)
            result["message"] = f"exceeded quota: {quota}, {refusal.amounts}"
        elif ContainerStateDetails(
            str(value.get("reason")), str(value.get("message"))
        ).is_image_missing:
            result["message"] = IMAGE_NOT_FOUND
        return result | self._expression(value) if "key" in value else result

    def _expression(self, expression: JSON) -> JSON:
        """Anonymize a requirement, taint or toleration, treating values according to the key."""
        key = str(expression["key"])
        if str(expression.get("operator")) in ONE_INTEGER:
            self._numeric_keys.add(key)
        result: JSON = {"key": self._key(key)}
        if "value" in expression:
            result["value"] = self._label(key, str(expression["value"]))
        if isinstance(expression.get("values"), list):
            result["values"] = [self._label(key, str(value)) for value in expression["values"]]
        return result

    def _is_instance_type_label(self, key: str) -> bool:
        return key in self._instance_type_labels or names.is_instance_type_label(key)

    def _key(self, key: str) -> str:
        if key in _KNOWN_KEYS or _SYSTEM_KEY.fullmatch(key) or self._is_instance_type_label(key):
            return key
        domain, _, name = key.partition("/")
        # Taints in this domain are treated as transient, so the domain is kept.
        return (
            f"{domain}/{self.anonymize_name(name)}"
            if domain == "node.kubernetes.io"
            else self.anonymize_name(key)
        )

    def _label(self, key: str, value: str) -> str:
        is_kept = (
            key in _DESCRIPTIVE_LABELS
            or (key == TAINT.key and value == TAINT.value)
            or (key, value) == (names.COMPUTE_TYPE, names.AUTO_MODE)
            or node_groups.SERVERLESS_LABELS.get(key) == value
            or (key in self._numeric_keys and requirement.parse_int(value) is not None)
            or self._is_instance_type_label(key)
        )
        return value if is_kept else self.anonymize_name(value)

    def _labels(self, labels: JSON) -> JSON:
        return {self._key(k): self._label(k, str(v)) for k, v in labels.items() if v is not None}

    def _domains(self, recorded: JSON) -> JSON:
        prefix = domains.UNLABELED_PREFIX
        return {
            self._key(key): prefix + self.anonymize_name(value.removeprefix(prefix))
            if value.startswith(prefix)
            else self._label(key, value)
            for key, value in recorded.items()
        }

    def _tags(self, tags: JSON) -> JSON:
        return {self._key(key): self._aws_id(str(value)) for key, value in tags.items()}

    def _name_keyed_map(self, mapping: JSON) -> JSON:
        result = {}
        for key, value in mapping.items():
            kind = next((prefix for prefix in ("node/", "machine/") if key.startswith(prefix)), "")
            result[kind + self.anonymize_name(key.removeprefix(kind))] = self._value("", value)
        return result

    def _aws_id(self, text: str) -> str:
        matches = [_AWS_ID.fullmatch(part) for part in text.split(",")]
        if all(matches):
            return ",".join(match[1] + self.anonymize_name(match[2]) for match in matches if match)
        return text if text == "*" else self.anonymize_name(text)

    def _provider_id(self, text: str) -> str:
        scheme, separator, path = text.rpartition("://")
        parts = (
            part if part in self._zones else self.anonymize_name(part) for part in path.split("/")
        )
        return scheme + separator + "/".join(parts)

    def _annotations(self, annotations: JSON) -> JSON:
        kept = (
            key for key, v in annotations.items() if key != names.STATIC_FIELDS and v is not None
        )
        return {key: self._annotation(key, str(annotations[key])) for key in kept}

    def _annotation(self, key: str, value: str) -> str:
        if key in {names.PAUSED, names.BUDGETS, names.MAINTENANCE_WINDOWS, names.PACE}:
            return (_anonymize_pause if key == names.PAUSED else _drop_comments)(value)
        if key == names.ROLLOUT_TOPOLOGY_KEY:
            return self._key(domains.normalize_key(value)) if value.strip() else ""
        if key in {names.REPLACE, names.SOFT_TAINTS, names.WORKLOAD_PROTECTION}:
            value = value.strip().lower()
        if key in {names.SURGE, *SURGE_MARKS}:
            value = spelling.normalize_choice(surge_eligibility.VALUES, value)
        if key in SHUTDOWN_ANNOTATIONS:
            return anonymize_shutdown_annotation(key, value, self.anonymize_name)
        if key == names.ALERT_STATUS:
            return _anonymize_alert_status(value)
        if key in {names.REPAIR, names.DEVICES}:
            is_repair = key == names.REPAIR
            return (_anonymize_repair_rules if is_repair else self._devices.anonymize_record)(value)
        if key in {names.LINKED, names.WAITING_FOR}:
            return (self._provider_id if key == names.LINKED else self._waits)(value)
        if key in _VERBATIM_ANNOTATIONS or (key != names.MANAGED_BY and _is_non_identifying(value)):
            return value
        return ",".join(self.anonymize_name(part.strip()) for part in value.split(","))

    def _waits(self, text: str) -> str:
        """A wait is stored under the kind, namespace and name of its workload."""

        def rename(cause: str) -> str:
            kind, _, name = cause.rpartition(" ")
            if not kind:
                return cause if cause in {waits.NODE, waits.ANY} else self.anonymize_name(cause)
            return f"{kind} {'/'.join(map(self.anonymize_name, name.split('/')))}"

        return msgspec.json.encode({rename(c): w for c, w in waits.decode(text).items()}).decode()

    def _settings(self, data: JSON) -> JSON:
        identifying: dict[str, Callable[[str], str]] = {
            "aws.clusterName": self.anonymize_name,
            usage_record.DATA_KEY: lambda text: _anonymize_record(text, self.anonymize_name),
            "unmoor.paused": _anonymize_pause,
            alerts.SETTING: _redact,
            alerts.HEARTBEAT_SETTING: _redact,
            commitments.SETTING: _anonymize_commitments,
            "unmoor.equivalentSchedulers": lambda value: ",".join(
                name if name == "*" else self.anonymize_name(name) for name in parse_names(value)
            ),
        }
        return {key: identifying.get(key, str)(v) for key, v in data.items() if v is not None}


def _keep_storage_drivers(body: JSON, result: JSON) -> None:
    """Restore the names of storage drivers, whose fields hold object names elsewhere."""
    if body.get("kind") == "StorageClass":
        result["provisioner"] = body.get("provisioner", "")
    if body.get("kind") == "CSINode":
        for index, driver in enumerate(body.get("spec", {}).get("drivers", ())):
            result["spec"]["drivers"][index]["name"] = driver.get("name", "")


def _keep_storage_evidence(body: JSON, result: JSON) -> None:
    """Restore what identifies a mount pod, and an attachment that has found no free slot."""
    if body.get("kind") == "Pod":
        meta = msgspec.convert(body["metadata"], ObjectMeta)
        if driver := mount_pods.find_driver(meta):
            result["metadata"]["labels"][driver.label] = driver.value
    if body.get("kind") == "VolumeAttachment":
        error = msgspec.convert(body.get("status", {}).get("attachError", {}), VolumeError)
        if error.is_attach_limit:
            result["status"]["attachError"]["errorCode"] = RESOURCE_EXHAUSTED


def _find_jittered_uids(inventory: Inventory) -> set[str]:
    config = inventory.objects["ConfigMap"].get(inventory.settings_key)
    has_jitter = config is not None and "unmoor.expirationJitter" in config.data
    kinds = ("NodeClaim", "Machine") if has_jitter else ()
    return {claim.uid for kind in kinds for claim in inventory.objects[kind].values()}


@cache
def _is_verbatim(field: str) -> bool:
    return _VERBATIM_FIELD.fullmatch(field) is not None


def _is_non_identifying(value: str) -> bool:
    try:
        duration.parse(value)
    except duration.DurationError:
        return _FLAG_OR_NUMBER.fullmatch(value) is not None
    return True


def _anonymize_commitments(text: str) -> str:
    """Keep the amounts, which plans depend on; drop titles, IDs and other columns."""
    try:
        return str(parse_commitments(text))
    except CommitmentError:
        return _redact(text)


def _anonymize_record(text: str, rename: Callable[[str], str]) -> str:
    """Keep the figures under the pools' pseudonyms. A damaged record stays damaged."""
    try:
        record = msgspec.json.decode(text, type=usage_record.Record)
    except msgspec.MsgspecError, UnicodeError:
        return "redacted"
    pools = {rename(name): pool for name, pool in record.pools.items()}
    return msgspec.json.encode(replace(record, pools=pools)).decode()


def _redact(text: str) -> str:
    return "redacted" if text.strip() else ""


def _anonymize_repair_rules(value: str) -> str:
    """Keep the rules for the conditions that are kept. An invalid value stays invalid."""
    pool = NodePool(metadata=ObjectMeta(name="", annotations={names.REPAIR: value}))
    if not node_health.is_enabled(pool):
        return "invalid"
    kept = [r for r in node_health.FORMAT.read(value) if _STANDARD_CONDITION.fullmatch(r.type)]
    return json.dumps(msgspec.to_builtins(kept))


def _drop_comments(value: str) -> str:
    """Return a list as JSON, since the comments of YAML are free text."""
    try:
        return json.dumps(load_items(value)) if "#" in value else value
    except ListError:
        return "invalid"


def _anonymize_alert_status(text: str) -> str:
    """Keep whether and when the query fired or failed; drop the query, series and address."""
    if (status := alerts.decode_status(text)) is None:
        return ""
    query, error, fired = map(_redact, (status.query, status.error, status.fired))
    series = tuple(map(_redact, status.series))
    return alerts.AlertStatus(query, series, error, status.fired_at, fired).encode()


def _anonymize_pause(text: str) -> str:
    """Keep the pause and its end time; drop the author and the reason."""
    parsed = pause.parse_pause(text)
    if parsed is None:
        return names.FALSE
    return f"until={rfc3339(parsed.until)}" if parsed.until else names.TRUE
