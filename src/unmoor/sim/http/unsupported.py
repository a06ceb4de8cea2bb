"""Explanatory errors for APIs that a simulated cluster does not support."""

from __future__ import annotations

from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver import errors
from unmoor.sim.http.request_info import RequestTarget

_SUBRESOURCE_MESSAGES = {
    "log": "there are no logs: containers do not run in a simulated cluster",
    "exec": "nothing can be executed: containers do not run in a simulated cluster",
    "attach": "there is nothing to attach to: containers do not run in a simulated cluster",
    "portforward": "no port can be forwarded: containers do not run in a simulated cluster",
    "proxy": "nothing can be proxied: neither nodes nor pods have a network here",
    "token": "there are no tokens: nobody is held to be a ServiceAccount in a simulated cluster",
    "ephemeralcontainers": "pods cannot be debugged: containers do not run in a simulated cluster",
    "resize": "pods cannot be resized in place in a simulated cluster",
}
_UNSUPPORTED_RESOURCES = (
    "certificatesigningrequests",
    "cronjobs",
    "endpoints",
    "endpointslices",
    "podtemplates",
    "replicationcontrollers",
)
"""Standard resources that kubectl commands use without checking discovery."""
_GROUP_MESSAGES = {
    "metrics.k8s.io": "nothing is measured: there is no metrics API in a simulated cluster",
    "autoscaling": "there are no horizontal pod autoscalers in a simulated cluster; "
    "kubectl scale works",
}


def check_subresource(target: RequestTarget) -> ApiError | None:
    """Return a 405 error for an unsupported subresource, or None."""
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
        text = f"there are no {plural} in a simulated cluster"
    return None if text is None else errors.new_error(404, "NotFound", text, {})
