"""Explanatory errors for APIs that a simulated cluster does not support."""

from __future__ import annotations

from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import errors
from unmoor.sim.http.request_info import RequestTarget

_SUBRESOURCE_MESSAGES = {
    "log": "logs are not supported: containers do not run in a simulated cluster",
    "exec": "exec is not supported: containers do not run in a simulated cluster",
    "attach": "attach is not supported: containers do not run in a simulated cluster",
    "portforward": "port-forward is not supported: containers do not run in a simulated cluster",
    "proxy": "proxy is not supported: nodes and pods have no network in a simulated cluster",
    "token": "ServiceAccount tokens are not supported in a simulated cluster",
    "ephemeralcontainers": (
        "ephemeral containers are not supported: containers do not run in a simulated cluster"
    ),
    "resize": "in-place pod resize is not supported in a simulated cluster",
}
_UNSUPPORTED_RESOURCES = (
    "certificatesigningrequests",
    "cronjobs",
    "endpoints",
    "endpointslices",
    "podtemplates",
    "replicationcontrollers",
)
"""Standard resources that are not simulated, but that some kubectl commands request without
checking discovery.
"""
_GROUP_MESSAGES = {
    "metrics.k8s.io": "the metrics API is not supported in a simulated cluster",
    "autoscaling": (
        "horizontal pod autoscalers are not supported in a simulated cluster; use kubectl scale"
    ),
}


def check_subresource(target: RequestTarget) -> ApiError | None:
    text = _SUBRESOURCE_MESSAGES.get(target.subresource)
    if text is None or target.served.kind not in {"Pod", "Node", "Service", "ServiceAccount"}:
        return None
    return errors.new_error(405, "MethodNotAllowed", text, {"kind": target.served.plural})


def explain_missing_resource(parts: list[str]) -> ApiError | None:
    """Return an explanatory 404 for a well-known group or resource, or None."""
    text = _GROUP_MESSAGES.get(parts[1]) if parts[0] == "apis" and len(parts) > 1 else None
    remaining = parts[2:] if parts[0] == "api" else parts[3:]
    if remaining[:1] == ["namespaces"]:
        remaining = remaining[2:]
    plural = remaining[0] if remaining else ""
    if text is None and plural in _UNSUPPORTED_RESOURCES:
        text = f"{plural} are not supported in a simulated cluster"
    return None if text is None else errors.new_error(404, "NotFound", text, {})
