"""Builds ready replicas for the priced cluster."""

import msgspec

from tests.support.policy.priced_cluster import pod


def patch(obj, **parts):
    fields = msgspec.to_builtins(obj)
    merged = {name: fields.get(name, {}) | part for name, part in parts.items()}
    return msgspec.convert(fields | merged, type(obj))


def ready(name, on, cpu="900m"):
    return patch(
        pod(name, on, cpu),
        metadata={"labels": {"app": name.partition("-")[0]}},
        status={"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    )
