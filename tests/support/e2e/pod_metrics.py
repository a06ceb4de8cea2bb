"""Reports the usage of pods to a real HorizontalPodAutoscaler.

A CRD serves the resource metrics API in the place of metrics-server, which needs real kubelets.
"""

import asyncio
from contextlib import asynccontextmanager

from unmoor.model.moment import rfc3339
from unmoor.runtime.clock import SystemClock

GROUP = "metrics.k8s.io"
VERSION = "v1beta1"
INTERVAL_S = 1


def install(plane):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    approval = {"api-approved.kubernetes.io": "unapproved, only for tests"}
    plane.create(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"pods.{GROUP}", "annotations": approval},
            "spec": {
                "group": GROUP,
                "scope": "Namespaced",
                "names": {"kind": "PodMetrics", "plural": "pods"},
                "versions": [{"name": VERSION, "served": True, "storage": True, "schema": schema}],
            },
        }
    )
    plane.kubectl("wait", "--for=condition=Established", f"crd/pods.{GROUP}")


@asynccontextmanager
async def report_usage(case, get_usage):
    """Report the usage of each ready pod, which ``get_usage`` computes from their number."""
    task = asyncio.create_task(_report(case, get_usage))
    try:
        yield
        assert not task.done(), task.exception()
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _report(case, get_usage):
    path = f"/apis/{GROUP}/{VERSION}/namespaces/{case.name}/pods"
    created = set()
    while True:
        ready = {name: case.pods[name] for name in case.ready()}
        for name, pod in ready.items():
            [container] = pod["spec"]["containers"]
            body = {
                "apiVersion": f"{GROUP}/{VERSION}",
                "kind": "PodMetrics",
                "metadata": {"name": name, "labels": pod["metadata"]["labels"]},
                "timestamp": rfc3339(SystemClock().now().wall),
                "window": f"{INTERVAL_S}s",
                "containers": [{"name": container["name"], "usage": get_usage(len(ready))}],
            }
            if name in created:
                await case.client.patch(f"{path}/{name}", body)
            else:
                await case.client.post(path, body)
                created.add(name)
        for name in sorted(created - ready.keys()):
            await case.client.delete(f"{path}/{name}")
            created.remove(name)
        await asyncio.sleep(INTERVAL_S)
