"""Changes objects on the server over a separate, reliable connection."""

from random import Random
from typing import Any

from tests.support.chaos.client import NAMESPACE, WATCHED_KINDS
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import KINDS, Resource
from unmoor.runtime.ports import Api, ApiError, DeleteOptions

NAMES = "abcdef"
_BODIES: dict[str, JSON] = {
    "Node": {"spec": {}},
    "Pod": {"spec": {"containers": [{"name": "main", "image": "img:1"}]}},
    "ConfigMap": {"data": {"word": "one"}},
}


def make_ref(resource: Resource[Any], name: str) -> Ref:
    return resource.ref(name, NAMESPACE if resource.is_namespaced else "")


async def create(api: Api, resource: Resource[Any], name: str) -> JSON:
    ref = make_ref(resource, name)
    meta = {"name": name, **({"namespace": ref.namespace} if ref.namespace else {})}
    kind = {"apiVersion": resource.api_version, "kind": resource.kind}
    return await api.create(ref, {**kind, "metadata": meta, **_BODIES[resource.kind]})


async def mutate_randomly(api: Api, rng: Random) -> None:
    """Create, label or delete a random object, ignoring 404 and 409."""
    resource = rng.choice(WATCHED_KINDS)
    name = rng.choice(NAMES)
    ref = make_ref(resource, name)
    try:
        match rng.choice(["make", "make", "label", "label", "label", "remove"]):
            case "make":
                await create(api, resource, name)
            case "label":
                label = {"metadata": {"labels": {"turn": f"{rng.randrange(10**6)}"}}}
                await api.patch(ref, label)
            case _:
                await api.delete(ref, DeleteOptions(grace_s=0))
    except ApiError as error:
        if error.code not in {404, 409}:
            raise


async def delete_all(api: Api) -> None:
    for resource in WATCHED_KINDS:
        page = await api.list(resource.raw())
        for obj in page.items:
            meta = obj["metadata"]
            ref = KINDS[resource.kind].ref(meta["name"], meta.get("namespace", ""))
            await api.delete(ref, DeleteOptions(grace_s=0))
