"""Conformance cases for ResourceClaims. Every public function is a case."""

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.support.conformance.objects import node, pod
from unmoor.model.core.meta import JSON

GROUP = "resource.k8s.io/v1"


def _with_claim(claim: str) -> JSON:
    return {"resourceClaims": [{"name": "device", "resourceClaimName": claim}]}


def _claim(name: str, *classes: str) -> JSON:
    requests = [
        {"name": class_name, "exactly": {"deviceClassName": class_name}} for class_name in classes
    ]
    return {
        "apiVersion": GROUP,
        "kind": "ResourceClaim",
        "metadata": {"name": name},
        "spec": {"devices": {"requests": requests}},
    }


def unallocatable_claim_fits_no_node() -> ConformanceCase:
    gpus = {"apiVersion": GROUP, "kind": "DeviceClass", "metadata": {"name": "gpus"}, "spec": {}}
    cluster = [node("a"), gpus, _claim("gpu", "gpus")]
    return ConformanceCase(cluster, pod(**_with_claim("gpu")), "", "cannot allocate all claims")


def empty_claim_fits_any_node() -> ConformanceCase:
    return ConformanceCase([node("a"), _claim("nothing")], pod(**_with_claim("nothing")), "a")
