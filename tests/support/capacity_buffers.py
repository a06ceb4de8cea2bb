"""Builders for the manifests of CapacityBuffers and their PodTemplates."""

from tests.support.app.kubectl_dumps import obj


def pod_template(cpu="3", labels=None, namespace="shop", **spec):
    container = {"name": "c", "image": "c", "resources": {"requests": {"cpu": cpu}}}
    template = {"metadata": {"labels": labels or {}}, "spec": {"containers": [container], **spec}}
    return obj("PodTemplate", "shape", {"namespace": namespace}, template=template)


def capacity_buffer(status=None, meta=None, **spec):
    """Return the buffer ``spare``, which uses ``pod_template`` unless it has a ``scalableRef``."""
    ref = {} if "scalableRef" in spec else {"podTemplateRef": {"name": "shape"}}
    return obj("CapacityBuffer", "spare", meta, spec=ref | spec, status=status or {})
