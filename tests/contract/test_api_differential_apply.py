"""Differential test of field ownership between the embedded server and kube-apiserver.

Each step is a random apply, merge or removal by one of a few managers. The code, message, object
and managedFields of the responses are compared.
"""

import random
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.contract import api_backends
from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.custom_resources import CustomKind
from tests.support.contract.raw_client import RawClient, RawResponse
from tests.support.controlplane import ControlPlane
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import CONFIG_MAPS, DEPLOYMENTS, NODES
from unmoor.runtime.ports import PatchType

pytestmark = pytest.mark.e2e

STEPS = 100
SEEDS = range(1, 9)
MANAGERS = ("m", "n", "o")
IGNORED_METADATA = ("creationTimestamp", "managedFields", "resourceVersion", "uid", "generation")
"""Generation is compared elsewhere; kube-apiserver's defaulting would disturb it here."""


class ObjectGenerator:
    """Generates objects from the seed alone, independent of any response."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)

    def choose(self, *choices: Any) -> Any:
        return self.rng.choice(choices)

    def sample(self, *choices: Any) -> list[Any]:
        """Return a random subset in random order."""
        return self.rng.sample(choices, self.rng.randint(0, len(choices)))

    def sample_fields(self, **fields: Callable[[], Any]) -> JSON:
        return {name: fields[name]() for name in self.sample(*fields)}

    # Objects

    def metadata(self) -> JSON:
        return self.sample_fields(
            labels=lambda: {name: self.choose("1", "2") for name in self.sample("p", "q", "r")},
            annotations=lambda: {name: self.choose("1", "2") for name in self.sample("p", "q")},
            finalizers=lambda: self.sample("a.b/x", "a.b/y", "a.b/z"),
        )

    def config_map(self) -> JSON:
        return {"data": {name: self.choose("1", "2") for name in self.sample("a", "b", "c", "d")}}

    def node(self) -> JSON:
        taints = [{"key": key, "effect": "NoSchedule"} for key in self.sample("s", "t")]
        return {
            "spec": self.sample_fields(
                taints=lambda: taints, providerID=lambda: "x", unschedulable=lambda: True
            )
        }

    def container(self, name: str) -> JSON:
        parts = self.sample_fields(
            image=lambda: self.choose("i:1", "i:2"),
            command=lambda: self.sample("x", "y"),
            env=lambda: [
                {"name": env_name, "value": self.choose("1", "2")}
                for env_name in self.sample(*"EFG")
            ],
            ports=lambda: [{"containerPort": ord(name) + offset} for offset in self.sample(80, 90)],
            resources=lambda: {"requests": dict.fromkeys(self.sample("cpu", "memory"), "1")},
        )
        return {"name": name, "image": "i:0", **parts}

    def deployment(self) -> JSON:
        containers = [self.container(name) for name in self.sample("c", "d", "e")]
        pod: JSON = {"containers": containers} if containers else {}
        if self.choose(True, False):
            pod["nodeSelector"] = dict.fromkeys(self.sample("k", "l"), "1")
        template = {"metadata": {"labels": {"a": "b"}}, "spec": pod}
        spec: JSON = {"template": template, "selector": {"matchLabels": {"a": "b"}}}
        return {"spec": spec | self.sample_fields(replicas=lambda: self.choose(1, 2, 3))}

    def widget(self) -> JSON:
        parts = [
            {"name": name, **self.sample_fields(value=lambda: self.choose("1", "2"))}
            for name in self.sample("a", "b", "c")
        ]
        spec = self.sample_fields(
            size=lambda: self.choose(2, 3, 4),
            color=lambda: self.choose("red", "blue"),
            tags=lambda: self.sample("x", "y") or ["z"],
            free=lambda: self.choose({}, {"a": 1}, {"a": {"b": 1}, "c": [1, 2]}, {"a": {"d": {}}}),
            parts=lambda: parts,
            nest=lambda: self.choose({}, {"deep": "y"}),
            maybe=lambda: self.choose("1", "2"),
        )
        return {"spec": spec} if self.choose(True, True, True, False) else {}


class WriteGenerator:
    """Generates writes by several managers to one object of each kind."""

    def __init__(self, objects: ObjectGenerator) -> None:
        self.objects = objects

    def step(self) -> tuple[str, Callable[[ApiEnv], Any]]:
        objects = self.objects
        kind, body = objects.choose(
            ("ConfigMap", objects.config_map()),
            ("Node", objects.node()),
            ("Deployment", objects.deployment()),
            ("Widget", objects.widget()),
        )
        if meta := objects.metadata():
            body["metadata"] = meta
        manager = objects.choose(*MANAGERS)
        patch_type: PatchType = objects.choose("apply", "apply", "apply", "merge", "json")
        options = {"fieldManager": manager}
        if patch_type == "apply" and objects.choose(True, False):
            options["force"] = "true"
        sent: Any = self.removal() if patch_type == "json" else body

        async def send(env: ApiEnv) -> RawResponse:
            client, ref = RawClient.from_env(env), make_ref(env, kind)
            if patch_type == "apply":
                return await client.apply(ref, sent, **options)
            return await client.patch(ref, sent, patch_type=patch_type, **options)

        return f"{patch_type} {options} {sent} {kind}", send

    def removal(self) -> list[JSON]:
        path = self.objects.choose(
            "/metadata/labels/p", "/metadata/labels", "/metadata/finalizers/0", "/data/a", "/data",
            "/spec/taints", "/spec/parts/0", "/spec/tags", "/spec/free",
            "/spec/template/spec/containers/1", "/spec/template/spec/containers/0/env/0",
        )  # fmt: skip
        return [{"op": "remove", "path": path}]


def make_ref(env: ApiEnv, kind: str) -> Ref:
    match kind:
        case "ConfigMap":
            return env.ref(CONFIG_MAPS, "a")
        case "Deployment":
            return env.ref(DEPLOYMENTS, "a")
        case "Node":
            return NODES.ref(env.name("a"))
        case _:
            return CustomKind(env, "Widget", "widgets").ref("a")


def normalize(response: RawResponse) -> Any:
    """Return the parts of a response that must match."""
    if response.code >= 400:
        return response.code, response.reason, response.causes or response.message
    body = dict(response.body)
    body["metadata"] = {
        key: value
        for key, value in body["metadata"].items()
        if key not in IGNORED_METADATA and value
    }
    return response.code, response.managed_fields, drop_defaulted(body), list(response.warnings)


def drop_defaulted(value: Any) -> Any:
    """Drop status and empty values, which only kube-apiserver fills in."""
    if isinstance(value, dict):
        kept = {name: drop_defaulted(child) for name, child in value.items() if name != "status"}
        return {name: child for name, child in kept.items() if child not in ({}, None)}
    return [drop_defaulted(child) for child in value] if isinstance(value, list) else value


def diff(embedded: Any, real: Any, path: str = "") -> list[str]:
    if isinstance(embedded, dict) and isinstance(real, dict):
        return [
            line
            for name in {**embedded, **real}
            for line in diff(
                embedded.get(name, "nothing"), real.get(name, "nothing"), f"{path}/{name}"
            )
        ]
    if isinstance(embedded, tuple) and isinstance(real, tuple) and len(embedded) == len(real):
        return [
            line
            for left, right in zip(embedded, real, strict=True)
            for line in diff(left, right, path)
        ]
    return [] if embedded == real else [f"{path}: {embedded} is really {real}"]


@pytest.mark.parametrize("seed", SEEDS)
async def test_embedded_and_real_server_agree_on_managed_fields(
    plane: ControlPlane, seed: int
) -> None:
    generator, history = WriteGenerator(ObjectGenerator(seed)), list[str]()
    async with api_backends.direct() as embedded, api_backends.real(plane)() as real:
        envs = ApiEnv(embedded), ApiEnv(real)
        envs[0].suffix = envs[1].suffix
        envs[0].namespace = envs[1].namespace
        for env in envs:
            await env.create_namespace()
            await CustomKind(env, "Widget", "widgets").install()
        for _ in range(STEPS):
            description, send = generator.step()
            history.append(description)
            responses = [normalize(await send(env)) for env in envs]
            kind = description.split()[-1]
            mismatches = diff(*responses)
            assert not mismatches, "\n".join(
                [*mismatches, *(line for line in history if line.split()[-1] == kind)]
            )
