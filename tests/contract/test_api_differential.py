"""Differential test: random requests to the embedded server and to kube-apiserver.

A failure shows the seed and the requests up to the first difference.
"""

import random
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.contract import api_backends
from tests.support.contract.api_backends import ApiEnv, causes
from tests.support.controlplane import ControlPlane
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import CONFIG_MAPS, DEPLOYMENTS, MACHINES, NODES, PDBS, PODS, Resource
from unmoor.runtime.ports import ApiError, DeleteOptions

pytestmark = pytest.mark.e2e

STEPS = 120
SEEDS = range(1, 9)
TESTED_KINDS: tuple[Resource[Any], ...] = (CONFIG_MAPS, MACHINES, NODES, PODS, PDBS, DEPLOYMENTS)

SendRequest = Callable[[ApiEnv], Any]
"""Generated once and sent to each backend; looks up UIDs and versions when sent."""


class RequestGenerator:
    """Generates requests from the seed alone, independent of any response."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)

    def choose(self, *choices: Any) -> Any:
        return self.rng.choice(choices)

    def request(self) -> tuple[str, SendRequest]:
        resource = self.choose(*TESTED_KINDS)
        name = self.choose("a", "b")
        draw = self.choose(
            self.create,
            self.create,
            self.merge,
            self.merge,
            self.merge,
            self.json_patch,
            self.delete,
        )
        if resource is PODS:
            draw = self.choose(draw, draw, self.evict, self.bind)
        description, request = draw(resource, name)
        return f"{description} {resource.kind} {name}", request

    def create(self, resource: Resource[Any], name: str) -> tuple[str, SendRequest]:
        meta: JSON = {"labels": {"app": "x"}, **self.metadata()}
        body: JSON = {"spec": self.spec(resource, is_new=True), "status": self.status(resource)}
        if resource is CONFIG_MAPS:
            body = {"data": {"k": "v"}}
        dry_run = self.choose(False, False, True)

        async def send(env: ApiEnv) -> JSON:
            full_body = {"metadata": {**meta, "name": scoped_name(env, resource, name)}, **body}
            return await env.create(resource, full_body, dry_run=dry_run)

        return f"create {meta} {body}{' (dry)' if dry_run else ''}", send

    def merge(self, resource: Resource[Any], name: str) -> tuple[str, SendRequest]:
        body: JSON = {"metadata": self.metadata()}
        if resource is CONFIG_MAPS:
            body["data"] = self.choose({"k": "w"}, {"k": None}, {})
        else:
            body["spec"] = self.choose({}, {}, self.spec(resource, is_new=False))
            body["status"] = self.status(resource)
        version = self.choose("", "", "current", "1")
        uid = self.choose("", "", "current", "another")
        subresource = self.choose("", "", "status")
        patch_type = self.choose("merge", "merge", "strategic")
        dry_run = self.choose(False, False, False, True)

        async def send(env: ApiEnv) -> JSON:
            ref = make_ref(env, resource, name)
            meta = dict(body["metadata"])
            for field, mode in (("resourceVersion", version), ("uid", uid)):
                if mode == "current":
                    meta[field] = (await env.api.get(ref))["metadata"][field]
                elif mode:
                    meta[field] = mode
            full_body = {**body, "metadata": meta}
            return await env.api.patch(
                ref, full_body, patch_type=patch_type, subresource=subresource, dry_run=dry_run
            )

        return f"{patch_type} {body} version={version} uid={uid} {subresource} dry={dry_run}", send

    def json_patch(self, resource: Resource[Any], name: str) -> tuple[str, SendRequest]:
        operations = [
            self.choose(
                {"op": "add", "path": "/metadata/labels", "value": {"y": "z"}},
                {"op": "remove", "path": "/metadata/labels/app"},
                {"op": "remove", "path": "/metadata/finalizers/0"},
                {"op": "add", "path": "/metadata/finalizers/-", "value": "a.b/z"},
                {"op": "remove", "path": "/metadata/finalizers"},
                {"op": "test", "path": "/metadata/labels/app", "value": "x"},
                {"op": "replace", "path": "/metadata/labels/app", "value": "w"},
                {"op": "copy", "from": "/metadata/labels", "path": "/metadata/annotations"},
            )
            for _ in range(self.choose(1, 2))
        ]
        subresource = self.choose("", "", "status")

        async def send(env: ApiEnv) -> JSON:
            ref = make_ref(env, resource, name)
            return await env.api.patch(ref, operations, patch_type="json", subresource=subresource)

        return f"json {operations} {subresource}", send

    def delete(self, resource: Resource[Any], name: str) -> tuple[str, SendRequest]:
        options = DeleteOptions(
            uid=self.choose("", "", "", "another"),
            resource_version=self.choose("", "", "", "1"),
            grace_s=self.choose(None, None, 0, 5, 60),
            propagation=self.choose("", "", "Background", "Foreground", "Orphan"),
            dry_run=self.choose(False, False, False, True),
        )

        async def send(env: ApiEnv) -> JSON:
            return await env.api.delete(make_ref(env, resource, name), options)

        return f"delete {options}", send

    def evict(self, resource: Resource[Any], name: str) -> tuple[str, SendRequest]:
        grace = self.choose({}, {}, {"gracePeriodSeconds": 0}, {"gracePeriodSeconds": 5})

        async def send(env: ApiEnv) -> JSON:
            return await env.evict(make_ref(env, resource, name), **grace)

        return f"evict {grace}", send

    def bind(self, resource: Resource[Any], name: str) -> tuple[str, SendRequest]:
        node = self.choose("n1", "n2")

        async def send(env: ApiEnv) -> JSON:
            return await env.bind(make_ref(env, resource, name), node)

        return f"bind to {node}", send

    # Object parts

    def metadata(self) -> JSON:
        meta: JSON = {}
        if self.choose(True, False):
            meta["labels"] = self.choose({"app": "y"}, {"app": None, "z": "1"}, {"z": None}, {})
        if self.choose(True, False, False):
            meta["annotations"] = self.choose({"n": "1"}, {"n": None}, {"m": "2"})
        if self.choose(True, False, False):
            choices: tuple[Any, ...] = (["a.b/c"], ["a.b/c", "a.b/d"], ["a.b/d"], [], None)
            meta["finalizers"] = self.choose(*choices)
        return meta

    def spec(self, resource: Resource[Any], *, is_new: bool) -> JSON:
        match resource.kind:
            case "Machine":
                return dict(self.choose({}, {"taints": [{"key": "k"}]}, {"taints": [], "color": 1}))
            case "Node":
                taint = {"key": "k", "effect": self.choose("NoSchedule", "NoExecute", "Bad")}
                cordon = {"unschedulable": self.choose(True, None)}
                return dict(self.choose({}, cordon, {"taints": [taint]}))
            case "Pod" if is_new:
                binding: JSON = self.choose({}, {"nodeName": "n"}, {"nodeName": "n"})
                return {"containers": [{"name": "main", "image": "i"}], **binding}
            case "Pod":
                return dict(self.choose({"nodeName": "m"}, {"activeDeadlineSeconds": 5}))
            case "PodDisruptionBudget":
                selector = {"matchLabels": {"app": self.choose("x", "y")}}
                return {"minAvailable": self.choose(1, 2), "selector": selector}
            case _:
                return api_backends.WORKLOAD if is_new else {"replicas": self.choose(1, 2)}

    def status(self, resource: Resource[Any]) -> JSON:
        ready = {"type": "Ready", "status": self.choose("True", "False")}
        match resource.kind:
            case "Machine":
                return dict(self.choose({}, {"nodeName": "n"}, {"nodeName": None, "color": "red"}))
            case "Node":
                return dict(self.choose({}, {"capacity": {"cpu": "4"}}, {"conditions": [ready]}))
            case "Pod":
                phase = self.choose("Pending", "Running", "Running", "Succeeded")
                return {"phase": phase, "conditions": [ready]}
            case "PodDisruptionBudget":
                counts = {"currentHealthy": self.choose(0, 1, 2), "desiredHealthy": 1}
                allowed = {"disruptionsAllowed": self.choose(0, 1, 2), "expectedPods": 2}
                return {"observedGeneration": self.choose(0, 1, 9), **counts, **allowed}
            case _:
                return {"replicas": 1} if resource is DEPLOYMENTS else {}


def scoped_name(env: ApiEnv, resource: Resource[Any], name: str) -> str:
    return name if resource.is_namespaced else env.name(name)


def make_ref(env: ApiEnv, resource: Resource[Any], name: str) -> Ref:
    return env.ref(resource, scoped_name(env, resource, name))


# Comparison

TIMES = {
    "creationTimestamp",
    "lastHeartbeatTime",
    "lastPhaseTransitionTime",
    "lastProbeTime",
    "lastTransitionTime",
}
SERVER_SPECIFIC = {"uid", "resourceVersion", "managedFields"}
DEFAULTED_FIELDS = {"daemonEndpoints", "nodeInfo", "allocatable"}


def normalize(value: Any) -> Any:
    """Drop fields that necessarily differ or that only kube-apiserver fills in."""
    if isinstance(value, dict):
        hidden = TIMES | SERVER_SPECIFIC | DEFAULTED_FIELDS
        kept = {name: normalize(child) for name, child in value.items() if name not in hidden}
        kept = {name: child for name, child in kept.items() if child}
        if "disruptedPods" in kept:
            kept["disruptedPods"] = sorted(kept["disruptedPods"])
        if "deletionTimestamp" in kept:
            kept["deletionTimestamp"] = "then"
        if "template" in kept:
            kept = {"replicas": kept["replicas"], "selector": kept["selector"]}
        return kept
    return [normalize(child) for child in value] if isinstance(value, list) else value


async def send_normalized(env: ApiEnv, request: SendRequest) -> Any:
    try:
        return normalize(await request(env))
    except ApiError as error:
        return error.code, error.reason, causes(error), error.retry_after_s


async def dump_state(env: ApiEnv) -> Any:
    """Return all objects, and the order of their last writes."""
    objects: dict[str, Any] = {}
    versions: list[tuple[int, str]] = []
    for resource in TESTED_KINDS:
        for name in ("a", "b"):
            ref = make_ref(env, resource, name)
            if await api_backends.exists(env.api, ref):
                obj = await env.api.get(ref)
                label = f"{resource.kind} {name}"
                objects[label] = normalize(obj)
                versions.append((int(obj["metadata"]["resourceVersion"]), label))
    return objects, [label for _, label in sorted(versions)]


def format_object_history(history: list[str]) -> str:
    """Return the requests that touched the same object as the last one."""
    subject = history[-1].split()[-2:]
    return "\n".join(line for line in history if line.split()[-2:] == subject)


@pytest.mark.parametrize("seed", SEEDS)
async def test_embedded_and_real_server_respond_identically(plane: ControlPlane, seed: int) -> None:
    generator = RequestGenerator(seed)
    async with api_backends.direct() as embedded_api, api_backends.real(plane)() as real_api:
        envs = ApiEnv(embedded_api), ApiEnv(real_api)
        envs[0].suffix = envs[1].suffix
        envs[0].namespace = envs[1].namespace
        for env in envs:
            await env.create_namespace()
        history: list[str] = []
        for _ in range(STEPS):
            description, request = generator.request()
            history.append(description)
            responses = [await send_normalized(env, request) for env in envs]
            assert responses[0] == responses[1], format_object_history(history)
        states = [await dump_state(env) for env in envs]
        assert states[0] == states[1], "\n".join(history)
