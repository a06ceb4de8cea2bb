"""Builders for the manifests of dynamic resource allocation."""

from tests.support.app.kubectl_dumps import obj, pod

DRIVER = "gpu.example.com"
POD_CLAIMS = [{"name": "gpu", "resourceClaimTemplateName": "gpus"}]


def selectors(expression):
    return {"selectors": [{"cel": {"expression": expression}}]}


def device_class(expression=f"device.driver == '{DRIVER}'"):
    return obj("DeviceClass", DRIVER, spec=selectors(expression))


def claim_spec(constraints=(), **exactly):
    request = {"name": "gpu", "exactly": {"deviceClassName": DRIVER, **exactly}}
    return {"devices": {"requests": [request], "constraints": list(constraints)}}


def claim_template(spec=None):
    return obj("ResourceClaimTemplate", "gpus", spec={"spec": spec or claim_spec()})


def resource_slice(node, count=2, product="a10", *, slices=1, release="1", **fields):
    """Return a slice of ``count`` devices, which have the ``fields`` other than ``generation``."""
    generation = fields.pop("generation", 1)
    devices = [
        {
            "name": f"gpu-{index}",
            "attributes": {
                "productName": {"string": product},
                "uuid": {"string": f"{node}-{index}"},
                "index": {"int": index},
                "driverVersion": {"version": f"{release}.0.0"},
            },
            "capacity": {"memory": {"value": "24Gi"}},
            **fields,
        }
        for index in range(count)
    ]
    pool = {"name": node, "generation": generation, "resourceSliceCount": slices}
    spec = {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices}
    return obj("ResourceSlice", f"{node}-{generation}", spec=spec)


def allocated_claim(name, node, indices, spec=None, consumers=()):
    results = [
        {"request": "gpu", "driver": DRIVER, "pool": node, "device": f"gpu-{index}"}
        for index in indices
    ]
    reserved = [{"resource": "pods", "name": name, "uid": f"Pod-{name}"} for name in consumers]
    status = {"allocation": {"devices": {"results": results}}, "reservedFor": reserved}
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": f"Pod-{name}"}]
    meta = {"ownerReferences": owners}
    return obj("ResourceClaim", f"{name}-gpu", meta, spec=spec or claim_spec(), status=status)


def pod_with_claim(name, node, indices=(0,), spec=None, claims=POD_CLAIMS):
    """Return a running pod, and its claim on these devices of its node."""
    body = pod(name, node, resourceClaims=claims)
    body["status"]["resourceClaimStatuses"] = [{"name": "gpu", "resourceClaimName": f"{name}-gpu"}]
    return [body, allocated_claim(name, node, indices, spec, [name])]
