"""Builders for the OpenAPI schemas and printer columns of CRDs."""

from unmoor.model.core.meta import JSON


def _described(result: JSON, description: str) -> JSON:
    return result | {"description": description} if description else result


def object_type(
    description: str = "", *, required: tuple[str, ...] = (), **properties: JSON
) -> JSON:
    result = _described({"type": "object"}, description)
    if required:
        result["required"] = list(required)
    return result | {"properties": properties}


def string(description: str = "") -> JSON:
    return _described({"type": "string"}, description)


def boolean(description: str = "") -> JSON:
    return _described({"type": "boolean"}, description)


def integer(
    description: str = "", *, bits: int = 64, minimum: int | None = None, maximum: int | None = None
) -> JSON:
    result = _described({"type": "integer", "format": f"int{bits}"}, description)
    if minimum is not None:
        result["minimum"] = minimum
    if maximum is not None:
        result["maximum"] = maximum
    return result


def array_type(items: JSON, description: str = "") -> JSON:
    return _described({"type": "array", "items": items}, description)


def map_type(values: JSON, description: str = "") -> JSON:
    return _described({"type": "object", "additionalProperties": values}, description)


def free_form(description: str) -> JSON:
    return {
        "type": "object",
        "description": description,
        "x-kubernetes-preserve-unknown-fields": True,
    }


def time(description: str = "") -> JSON:
    return _described({"type": "string", "format": "date-time"}, description)


def quantity() -> JSON:
    return {"anyOf": [{"type": "integer"}, {"type": "string"}], "x-kubernetes-int-or-string": True}


def quantities(description: str = "") -> JSON:
    return map_type(quantity(), description)


def taints(description: str) -> JSON:
    taint = object_type(
        required=("key",), key=string(), value=string(), effect=string(), timeAdded=time()
    )
    return array_type(taint, description)


def requirements(description: str = "") -> JSON:
    requirement = object_type(
        required=("key", "operator"), key=string(), operator=string(), values=array_type(string())
    )
    return array_type(requirement, description)


def reference(description: str) -> JSON:
    return object_type(
        description, required=("name",), apiVersion=string(), kind=string(), name=string()
    )


def conditions() -> JSON:
    condition = object_type(
        required=("type", "status"),
        type=string(),
        status=string(),
        severity=string(),
        reason=string(),
        message=string(),
        lastTransitionTime=time(),
    )
    return array_type(condition)


def kubelet(description: str) -> JSON:
    return object_type(
        description,
        clusterDNS=array_type(string()),
        containerRuntime=string(),
        maxPods=integer(bits=32, minimum=0),
        podsPerCore=integer(bits=32, minimum=0),
        systemReserved=quantities(),
        kubeReserved=quantities(),
        evictionHard=map_type(string()),
        evictionSoft=map_type(string()),
        evictionSoftGracePeriod=map_type(string()),
        evictionMaxPodGracePeriod=integer(bits=32),
        imageGCHighThresholdPercent=integer(bits=32, minimum=0, maximum=100),
        imageGCLowThresholdPercent=integer(bits=32, minimum=0, maximum=100),
        cpuCFSQuota=boolean(),
    )


def metadata_options() -> JSON:
    return object_type(
        "Access to the instance metadata service.",
        httpEndpoint=string(),
        httpProtocolIPv6=string(),
        httpPutResponseHopLimit=integer(),
        httpTokens=string(),
    )


def block_device_mappings() -> JSON:
    volume = object_type(
        deleteOnTermination=boolean(),
        encrypted=boolean(),
        iops=integer(),
        kmsKeyID=string(),
        snapshotID=string(),
        throughput=integer(),
        volumeSize=quantity(),
        volumeType=string(),
    )
    return array_type(
        object_type(deviceName=string(), ebs=volume), "Block device mappings of the instance."
    )


def column(name: str, path: str, *, kind: str = "string", wide: bool = False) -> JSON:
    result: JSON = {"name": name, "type": kind, "jsonPath": path}
    return result | ({"priority": 1} if wide else {})


def condition_path(condition_type: str) -> str:
    return f'.status.conditions[?(@.type=="{condition_type}")].status'


def label_path(key: str, section: str = "labels") -> str:
    escaped = key.replace(".", r"\.")
    return f".metadata.{section}.{escaped}"


def definition(
    group_version: str,
    kind: str,
    *,
    schema: JSON,
    columns: list[JSON],
    short_names: tuple[str, ...] = (),
    categories: tuple[str, ...] = ("unmoor",),
) -> JSON:
    group, version = group_version.split("/")
    plural = kind.lower() + ("es" if kind.endswith("s") else "s")
    version_spec: JSON = {
        "name": version,
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": schema},
        "subresources": {"status": {}},
    }
    if columns:
        version_spec["additionalPrinterColumns"] = columns
    crd_names: JSON = {
        "kind": kind,
        "listKind": f"{kind}List",
        "plural": plural,
        "singular": kind.lower(),
        "categories": list(categories),
    }
    if short_names:
        crd_names["shortNames"] = list(short_names)
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Cluster",
            "names": crd_names,
            "versions": [version_spec],
        },
    }


def schema(description: str, spec: JSON, status: JSON) -> JSON:
    return object_type(
        description,
        apiVersion=string(),
        kind=string(),
        metadata={"type": "object"},
        spec=spec,
        status=status,
    )
