"""Table, YAML and protobuf encoding of requests and responses."""

import asyncio
from datetime import timedelta
from typing import Any

import kubernetes
import pytest

from tests.support.sim.http_client import CONFIG_MAPS_PATH, NOW, TABLE, HttpClient
from unmoor.sim.http import protobuf
from unmoor.sim.http.printers import columns, jsonpath

MACHINES = "/apis/karpenter.sh/v1alpha5/machines"
PODS = "/api/v1/namespaces/default/pods"
YAML = {"Content-Type": "application/yaml"}


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "<invalid>"),
        (-1, "0s"),
        (0, "0s"),
        (119, "119s"),
        (120, "2m"),
        (125, "2m5s"),
        (600, "10m"),
        (10_799, "179m"),
        (10_800, "3h"),
        (11_000, "3h3m"),
        (8 * 3600, "8h"),
        (47 * 3600, "47h"),
        (48 * 3600, "2d"),
        (49 * 3600, "2d1h"),
        (9 * 86_400, "9d"),
        (2 * 365 * 86_400, "2y"),
        (2 * 365 * 86_400 + 86_400, "2y1d"),
        (9 * 365 * 86_400, "9y"),
    ],
)
def test_ages(seconds: int, text: str) -> None:
    assert columns.format_duration(timedelta(seconds=seconds)) == text


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (".a", [1]),
        (".b.c", ["x"]),
        (r".labels.k\.io/zone", ["z"]),
        (".labels['k.io/zone']", ["z"]),
        (".list[0].n", [1]),
        (".list[-1].n", [2]),
        (".list[*].n", [1, 2]),
        ('.list[?(@.t=="two")].n', [2]),
        (".list[7].n", []),
        (".nothing.there", []),
        (".a.b", []),
        ("{weird", []),
    ],
)
def test_jsonpath(path: str, expected: list[Any]) -> None:
    obj = {
        "a": 1,
        "b": {"c": "x"},
        "labels": {"k.io/zone": "z"},
        "list": [{"n": 1, "t": "one"}, {"n": 2, "t": "two"}],
    }

    assert jsonpath.evaluate(path, obj) == expected


async def cells(client: HttpClient, path: str) -> list[Any]:
    (row,) = (await client.get(path, TABLE)).body["rows"]
    actual: list[Any] = row["cells"]
    return actual


async def test_pod_table_row(client: HttpClient) -> None:
    await client.create(
        PODS, "Pod", "a", spec={"containers": [{"name": n, "image": "i"} for n in ("x", "y")]}
    )
    running = {"name": "x", "ready": True, "restartCount": 0, "state": {"running": {}}}
    crashing = {
        "name": "y",
        "restartCount": 3,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"finishedAt": "2026-03-01T11:58:00Z", "exitCode": 1}},
    }
    status = {"phase": "Running", "podIP": "10.0.0.1", "containerStatuses": [running, crashing]}
    merge = {"Content-Type": "application/merge-patch+json"}
    await client.send("PATCH", f"{PODS}/a/status", {"status": status}, merge)

    actual = await cells(client, PODS)

    assert actual[:6] == ["a", "1/2", "CrashLoopBackOff", "3 (2m ago)", "0s", "10.0.0.1"]
    assert actual[6:] == ["<none>", "<none>", "<none>"]


async def test_custom_resource_table_row(client: HttpClient) -> None:
    labels = {"topology.kubernetes.io/zone": "z1"}
    await client.create(MACHINES, "Machine", "a", metadata={"labels": labels})

    table = (await client.get(MACHINES, TABLE)).body
    row = dict(
        zip(
            (column["name"] for column in table["columnDefinitions"]),
            table["rows"][0]["cells"],
            strict=True,
        )
    )

    assert (row["Name"], row["Zone"], row["Node"], row["Age"]) == ("a", "z1", None, "0s")


@pytest.mark.parametrize("include", ["None", "Metadata", "Object"])
async def test_include_object_policy(client: HttpClient, include: str) -> None:
    await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a", data={"k": "v"})

    table = (await client.get(f"{CONFIG_MAPS_PATH}?includeObject={include}", TABLE)).body
    embedded = table["rows"][0].get("object") or {}

    assert ("metadata" in embedded) == (include != "None")
    assert ("data" in embedded) == (include == "Object")


async def test_yaml_request_and_response(client: HttpClient) -> None:
    created = await client.send(
        "POST", CONFIG_MAPS_PATH, b"metadata: {name: a}\ndata: {k: '2026-01-01'}\n", YAML
    )
    actual = await client.get(f"{CONFIG_MAPS_PATH}/a", "application/yaml")

    assert created.body["data"] == {"k": "2026-01-01"}
    assert b"kind: ConfigMap" in actual.raw


async def test_dropped_fields_produce_warnings(client: HttpClient) -> None:
    body = b'{"metadata":{"name":"a"},"data":{"k":"1"},"data":{"k":"2"},"x":1}'
    strict = await client.send("POST", f"{CONFIG_MAPS_PATH}?fieldValidation=Strict", body)
    warned = await client.send("POST", CONFIG_MAPS_PATH, body)

    assert strict.code == 400
    assert warned.code == 201
    assert sorted(warned.warnings) == [
        '299 - "duplicate field \\"data\\""',
        '299 - "unknown field \\"x\\""',
    ]


def field(number: int, content: bytes | int) -> bytes:
    if isinstance(content, int):
        return bytes([number << 3, content])
    return bytes([number << 3 | 2, len(content)]) + content


def envelope(version: str, kind: str, raw: bytes) -> bytes:
    type_meta = field(1, version.encode()) + field(2, kind.encode())
    return protobuf.MAGIC + field(1, type_meta) + field(2, raw)


def test_protobuf_decodes_to_equivalent_json() -> None:
    meta = field(1, b"web") + field(3, b"") + field(11, field(1, b"app") + field(2, b"web"))
    pdb_spec = field(1, field(1, 0) + field(2, 2)) + field(
        2, field(1, field(1, b"app") + field(2, b"web"))
    )
    body = envelope("policy/v1", "PodDisruptionBudget", field(1, meta) + field(2, pdb_spec))

    assert protobuf.decode(body) == {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}},
    }


def test_explicit_protobuf_zero_is_kept() -> None:
    body = envelope("v1", "DeleteOptions", field(1, 0))

    assert protobuf.decode(body)["gracePeriodSeconds"] == 0


def test_truncated_protobuf_raises_only_decode_error() -> None:
    meta = field(1, b"web") + field(11, field(1, b"app") + field(2, b"web"))
    body = envelope("v1", "ConfigMap", field(1, meta) + field(2, field(1, b"k") + field(2, b"v")))
    for length in range(len(body)):
        try:
            protobuf.decode(body[:length])
        except protobuf.ProtobufDecodeError:
            continue


async def test_official_client_reads_and_writes(client: HttpClient) -> None:
    settings = client.http_server.kubeconfig()

    def use_client() -> tuple[list[Any], Any, list[Any]]:
        library: Any = kubernetes  # its type stubs do not match what it returns
        api = library.config.new_client_from_config_dict(settings)
        core = library.client.CoreV1Api(api)
        body = {"metadata": {"name": "a"}, "data": {"k": "v"}}
        core.create_namespaced_config_map("default", body)
        core.patch_namespaced_config_map("a", "default", {"data": {"k": "w"}})
        namespaces = [item.metadata.name for item in core.list_namespace().items]
        value = core.read_namespaced_config_map("a", "default").data["k"]
        watch = library.watch.Watch()
        events = watch.stream(core.list_namespaced_config_map, "default", timeout_seconds=1)
        names = [item["object"].metadata.name for item in events]
        api.close()
        return namespaces, value, names

    namespaces, value, names = await asyncio.to_thread(use_client)

    assert "default" in namespaces
    assert value == "w"
    assert names == ["a"]


def test_age_is_relative_to_frozen_clock() -> None:
    assert columns.format_since("2026-03-01T11:59:00Z", NOW) == "60s"
