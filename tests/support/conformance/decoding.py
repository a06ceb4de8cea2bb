"""Decodes raw objects into model structs.

It applies the defaulting of a real API server and its controllers, as far as scheduling depends on
it.
"""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import KINDS, PODS, PVCS, to_core
from unmoor.model.state.snapshot import View

NAME_LABEL = "kubernetes.io/metadata.name"


def build_view(objects: Iterable[JSON], incoming: Iterable[JSON] = ()) -> View:
    """Return a view of these objects, without unwatched kinds.

    For the ``incoming`` pods, only their ephemeral claims are added.
    """
    watched = [body for body in objects if body["kind"] in KINDS]
    return View.from_objects(*map(read, (*watched, *_missing_claims(watched, incoming))))


def read(body: JSON) -> Any:
    """One object as its struct."""
    metadata = {"uid": get_uid(body), **body["metadata"]}
    kind = KINDS[body["kind"]]
    if kind.is_namespaced:
        metadata.setdefault("namespace", "default")
    if body["kind"] == "Namespace":
        metadata["labels"] = {NAME_LABEL: metadata["name"], **metadata.get("labels", {})}
    return to_core(msgspec.convert({**body, "metadata": metadata}, kind.type, strict=False))


def get_uid(body: JSON) -> str:
    """Return the object's UID, or one derived from its kind and name."""
    return str(body["metadata"].get("uid") or f"uid-{body['kind']}-{body['metadata']['name']}")


def read_pod(body: JSON) -> Pod:
    """A pod."""
    pod: Pod = read(body)
    return pod


def ephemeral_claims(pod: JSON) -> Iterator[JSON]:
    """Yield the claims of a pod's ephemeral volumes."""
    for volume in pod["spec"].get("volumes", ()):
        if "ephemeral" in volume:
            name = f"{pod['metadata']['name']}-{volume['name']}"
            namespace = pod["metadata"].get("namespace") or "default"
            owner = {"kind": "Pod", "name": pod["metadata"]["name"], "uid": get_uid(pod)}
            owners = [{"apiVersion": "v1", **owner, "controller": True}]
            yield {
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": name, "namespace": namespace, "ownerReferences": owners},
                "spec": volume["ephemeral"]["volumeClaimTemplate"]["spec"],
            }


def is_controlled_by(claim: JSON, pod: JSON) -> bool:
    """Check that the pod is the claim's controller."""
    owners = claim["metadata"].get("ownerReferences", ())
    return any(owner.get("controller") and owner["uid"] == get_uid(pod) for owner in owners)


def _missing_claims(watched: Iterable[JSON], incoming: Iterable[JSON]) -> Iterator[JSON]:
    """Yield the ephemeral claims that their controller would create."""
    watched = list(watched)
    existing = {_key(body) for body in watched if body["kind"] == PVCS.kind}
    for body in (*watched, *incoming):
        if body["kind"] == PODS.kind:
            yield from (claim for claim in ephemeral_claims(body) if _key(claim) not in existing)


def _key(body: JSON) -> tuple[str, str]:
    return body["metadata"].get("namespace") or "default", body["metadata"]["name"]
