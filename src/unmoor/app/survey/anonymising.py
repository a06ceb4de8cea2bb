"""Which texts of a slimmed object get a pseudonym? All, unless a rule here keeps one.

Kept are enumerations, quantities, times, well-known labels, and the numbers that Gt and Lt compare.
Messages are dropped, except for the kubelet's fixed ones about a shutdown.

Must not: keep a text because its field is unknown.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

from unmoor.app.survey import adoption, node_groups, shutdown_texts
from unmoor.app.survey.inventory import READ, Inventory
from unmoor.app.survey.pseudonyms import Pseudonyms
from unmoor.model import duration, names, requirement
from unmoor.model.base import JSON
from unmoor.model.instance import InstanceType
from unmoor.model.moment import rfc3339
from unmoor.model.node_template import ID_FILTERS
from unmoor.model.validation import ONE_INTEGER
from unmoor.policy import pause
from unmoor.policy.shutdown.taint_record import TAINT

_VERBATIM = re.compile(
    r"requests|limits|capacity|allocatable|overhead|allocatedResources|(kube|system)Reserved|"
    r"eviction\w+|budgets|(consolidate|expire)After|terminationGracePeriod|m(in|axUn)[aA]vailable|"
    r"maxSurge|resourceVersion|\w+(Time|Timestamp|At|Since|PerHour)|timeAdded|zone|capacityType|"
    r"instanceTypes?|volumeSize|metadataOptions|alias|driver|attacher|"
    r"deviceName|zoneID|size"
)
_ENUMERATION = re.compile(
    r"kind|type|status|phase|reason|operator|effect|protocol|\w+Policy|whenUnsatisfiable|method|"
    r"accessModes|volumeBindingMode|action|amiFamily|volumeType|containerRuntime"
)
_STANDARD_CONDITION = re.compile(
    r"(Containers)?Ready|Initialized|Pod(Scheduled|ResizePending|ResizeInProgress)|"
    r"DisruptionTarget|(Memory|Disk|PID)Pressure|NetworkUnavailable"
)
"""Of pods and nodes. Readiness gates and problem detectors add others, named by their users."""
_DROPPED = {"message", "summary", "replacementSummary", "priceBook", "clusterDNS"}
_KEPT_VALUES = {
    "namespace": {names.NODE_LEASES},
    "schedulerName": {"default-scheduler"},
    "priorityClassName": {names.SYSTEM_CLUSTER_CRITICAL, names.SYSTEM_NODE_CRITICAL},
    "apiVersion": {one.api_version for one in READ.values()} | {"karpenter.sh/v1beta1"},
}
_DESCRIPTIVE_LABELS = {
    *(names.PROVIDER_LABELS - {names.PROVISIONER_NAME}),
    *names.LABEL_ALIASES,
    *names.SPOT_LABELS,
    names.INITIALIZED,
    names.REGISTERED,
    names.OBSERVED,
}
"""Key and value stay."""
_KNOWN_KEYS = {
    *_DESCRIPTIVE_LABELS,
    *node_groups.GROUP_LABELS,
    *node_groups.SERVERLESS_LABELS,
    *node_groups.CONTROL_PLANE_LABELS,
    *adoption.DISRUPTION_TAINTS,
    *ID_FILTERS,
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
"""The key stays."""
_SYSTEM_KEY = re.compile(
    r"(karpenter\.sh|(sim\.)?unmoor\.dev)/.*|kubernetes\.io/pvc?-protection|node\.kubernetes\.io/"
    r"(not-ready|unreachable|unschedulable|out-of-service|network-unavailable|\w+-pressure)"
)
_VERBATIM_ANNOTATIONS = {
    names.BUDGETS,
    names.DRAIN_DEADLINE,
    names.PROVISIONER_HASH,
    names.NODE_TEMPLATE_HASH,
    names.REPLACED_TYPES,
    names.LAST_POD_EVENT,
    names.OBSERVE,
    names.VOLUNTARY_DISRUPTION,
}
_FLAG_OR_NUMBER = re.compile(r"true|false|on-completion|Never|-?[0-9]{1,10}(\.[0-9]+)?")
_AWS_ID = re.compile(r"\s*((?:subnet|sg|ami)-)([0-9a-z]+)\s*")
_ORDINAL = re.compile(r"-[0-9]+(?=-|$)")
_TAG_MAPS = ("tags", "subnetSelector", "securityGroupSelector", "amiSelector")


class Anonymiser:
    """Gives the objects of one inventory consistent pseudonyms."""

    def __init__(
        self, found: Inventory, bodies: Iterable[JSON], types: Iterable[InstanceType] = ()
    ) -> None:
        """``bodies``: everything that :meth:`body` will be asked for.

        ``types``: what is on sale. Their labels stay, or requirements would no longer select them.
        """
        self._of_types = {key for one in types for key in one.labels}
        self._pseudonyms = Pseudonyms()
        self._compared: set[str] = set()
        self._numbered = {
            pod.name
            for pod in found.objects["Pod"].values()
            if (owner := pod.metadata.controller) and owner.kind == "StatefulSet"
        }
        self._rules: dict[str, Callable[[Any], Any]] = {
            **dict.fromkeys(("labels", "matchLabels", "nodeSelector"), self._labels),
            **dict.fromkeys(_TAG_MAPS, self._tags),
            **dict.fromkeys(("moves", "leftOut", "launched", "homeless"), self._by_name),
            "disruptedPods": lambda pods: {self.name(name): at for name, at in pods.items()},
            "annotations": self._annotations,
            "data": self._settings,
            "resources": lambda amounts: {k: v for k, v in amounts.items() if k != "claims"},
        }
        self._texts: dict[str, Callable[[str], str]] = {
            **dict.fromkeys(("uid", "machineUID"), self._pseudonyms.uid),
            **dict.fromkeys(("topologyKey", "matchLabelKeys", "mismatchLabelKeys"), self._key),
            **dict.fromkeys(("id", "image", "subnet", "securityGroups"), self._aws_id),
            "finalizers": self._key,
            "hostIP": self._pseudonyms.address,
            "providerID": self._provider_id,
            "volumesInUse": lambda text: shutdown_texts.volume_in_use(text, self.name),
            "path": lambda text: shutdown_texts.host_path(text, self.name),
        }
        self._zones = {
            one.metadata.labels.get(names.ZONE) for one in found.objects["Node"].values()
        }
        for body in bodies:
            self.body(body)
        self._pseudonyms.assign()

    def name(self, text: str) -> str:
        """Return the pseudonym of a name; a StatefulSet pod's ordinal stays, in claims too."""
        if not self._numbered or not _ORDINAL.search(text):
            return self._pseudonyms.name(text)
        starts = [0, *(found.end() for found in re.finditer(r"[-/,]", text))]
        for ordinal in _ORDINAL.finditer(text):
            if any(text[start : ordinal.end()] in self._numbered for start in starts):
                head, rest = text[: ordinal.start()], text[ordinal.end() :]
                return self._pseudonyms.name(head) + ordinal[0] + self._pseudonyms.name(rest)
        return self._pseudonyms.name(text)

    def body(self, body: JSON) -> JSON:
        """Return an anonymised copy of a slimmed object."""
        made: JSON = self._value("", body)
        kind, name = body.get("kind"), body.get("metadata", {}).get("name")
        if kind in READ:
            made["apiVersion"] = READ[kind].api_version
        if kind == "PriorityClass" and name in _KEPT_VALUES["priorityClassName"]:
            made["metadata"]["name"] = name
        if kind in {"Pod", "Node"} and (conditions := made.get("status", {}).get("conditions")):
            conditions[:] = [
                one for one in conditions if _STANDARD_CONDITION.fullmatch(one["type"])
            ]
        # Names of storage drivers, under field names that elsewhere hold names of objects.
        if kind == "StorageClass":
            made["provisioner"] = body.get("provisioner", "")
        if kind == "CSINode":
            for index, driver in enumerate(body.get("spec", {}).get("drivers", ())):
                made["spec"]["drivers"][index]["name"] = driver.get("name", "")
        return made

    def _value(self, field: str, value: Any) -> Any:
        if not isinstance(value, str | list | dict) or _is_verbatim(field):
            return value
        if isinstance(value, list):
            return [self._value(field, one) for one in value]
        if isinstance(value, str):
            is_enumerated = value.isalnum() and _ENUMERATION.fullmatch(field)
            if is_enumerated or value in _KEPT_VALUES.get(field, ()):
                return value
            return self._texts.get(field, self.name)(value)
        if field in self._rules:
            return self._rules[field](value)
        made = {key: self._value(key, one) for key, one in value.items() if key not in _DROPPED}
        if "message" in value and (message := shutdown_texts.message(value["message"])):
            made["message"] = message
        return made | self._expression(value) if "key" in value else made

    def _expression(self, said: JSON) -> JSON:
        """A requirement, taint or toleration: its key says what its values are."""
        key = str(said["key"])
        if str(said.get("operator")) in ONE_INTEGER:
            self._compared.add(key)
        made: JSON = {"key": self._key(key)}
        if "value" in said:
            made["value"] = self._label(key, str(said["value"]))
        if isinstance(said.get("values"), list):
            made["values"] = [self._label(key, str(one)) for one in said["values"]]
        return made

    def _is_of_type(self, key: str) -> bool:
        return key in self._of_types or names.describes_type(key)

    def _key(self, key: str) -> str:
        if key in _KNOWN_KEYS or _SYSTEM_KEY.fullmatch(key) or self._is_of_type(key):
            return key
        domain, _, rest = key.partition("/")
        # Taints of this domain count as transient.
        return f"{domain}/{self.name(rest)}" if domain == "node.kubernetes.io" else self.name(key)

    def _label(self, key: str, value: str) -> str:
        is_kept = (
            key in _DESCRIPTIVE_LABELS
            or (key == TAINT.key and value == TAINT.value)
            or (key, value) == (names.COMPUTE_TYPE, names.AUTO_MODE)
            or node_groups.SERVERLESS_LABELS.get(key) == value
            or (key in self._compared and requirement.integer(value) is not None)
            or self._is_of_type(key)
        )
        return value if is_kept else self.name(value)

    def _labels(self, labels: JSON) -> JSON:
        return {self._key(k): self._label(k, str(v)) for k, v in labels.items() if v is not None}

    def _tags(self, tags: JSON) -> JSON:
        return {self._key(key): self._aws_id(str(value)) for key, value in tags.items()}

    def _by_name(self, named: JSON) -> JSON:
        made = {}
        for key, value in named.items():
            kind = next((one for one in ("node/", "machine/") if key.startswith(one)), "")
            made[kind + self.name(key.removeprefix(kind))] = self._value("", value)
        return made

    def _aws_id(self, text: str) -> str:
        found = [_AWS_ID.fullmatch(one) for one in text.split(",")]
        if all(found):
            return ",".join(one[1] + self.name(one[2]) for one in found if one)
        return text if text == "*" else self.name(text)

    def _provider_id(self, text: str) -> str:
        scheme, separator, path = text.rpartition("://")
        parts = (one if one in self._zones else self.name(one) for one in path.split("/"))
        return scheme + separator + "/".join(parts)

    def _annotations(self, annotations: JSON) -> JSON:
        kept = (
            key for key, one in annotations.items() if key != names.MADE_FROM and one is not None
        )
        return {key: self._annotation(key, str(annotations[key])) for key in kept}

    def _annotation(self, key: str, value: str) -> str:
        if key == names.PAUSED:
            return _pause(value)
        if key in shutdown_texts.ANNOTATIONS:
            return shutdown_texts.annotation(key, value, self.name)
        if key == names.LINKED:
            return self._provider_id(value)
        if key in _VERBATIM_ANNOTATIONS or (key != names.MANAGED_BY and _is_impersonal(value)):
            return value
        return ",".join(map(self.name, value.split(",")))

    def _settings(self, data: JSON) -> JSON:
        personal: dict[str, Callable[[str], str]] = {
            "aws.clusterName": self.name,
            "unmoor.paused": _pause,
        }
        return {key: personal.get(key, str)(one) for key, one in data.items() if one is not None}


@cache
def _is_verbatim(field: str) -> bool:
    return _VERBATIM.fullmatch(field) is not None


def _is_impersonal(value: str) -> bool:
    try:
        duration.parse(value)
    except duration.DurationError:
        return _FLAG_OR_NUMBER.fullmatch(value) is not None
    return True


def _pause(text: str) -> str:
    """Without who and why."""
    found = pause.read(text)
    if found is None:
        return names.FALSE
    return f"until={rfc3339(found.until)}" if found.until else names.TRUE
