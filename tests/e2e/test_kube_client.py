"""The API client against a real server: credentials, paging, watches, restarts, errors."""

import asyncio
import functools
import random
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.support import controlplane
from tests.support.builders import pod_manifest
from tests.support.controlplane import ControlPlane
from tests.support.real_time import TIMEOUT_S, eventually
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model.core.meta import JSON, Object
from unmoor.model.crds.definitions import all_crds
from unmoor.model.kinds import (
    CONFIG_MAPS,
    CSI_NODES,
    KINDS,
    MACHINES,
    NODES,
    PDBS,
    PODS,
    Resource,
)
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import (
    ApiError,
    Bookmark,
    DeleteOptions,
    ObjectChange,
    PortError,
    Query,
    Undecodable,
    Unreachable,
)
from unmoor.runtime.recorder import EventRecorder
from unmoor.steps.effects import Publish

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with ControlPlane(directory=tmp_path_factory.mktemp("plane"), components=[]) as started:
        started.create(*all_crds())
        for crd in all_crds():  # an established kind is served a moment later
            plural = crd["metadata"]["name"]
            served = functools.partial(is_served, started, plural)
            eventually(f"served {plural}", served)
        yield started


def is_served(plane: ControlPlane, plural: str) -> bool:
    return plane.kubectl("get", plural, check=False).returncode == 0


def make_client(plane: ControlPlane, context: str, **settings: Any) -> KubeApi:
    return KubeApi(
        config_loader.load(path=str(plane.kubeconfig), context=context),
        clock=SystemClock(),
        random=random.Random(1),
        settings=ClientSettings(**settings),
    )


@pytest.fixture
async def api(plane: ControlPlane) -> AsyncIterator[KubeApi]:
    async with make_client(plane, controlplane.TOKEN) as client:
        yield client


def config_map(name: str, **data: str) -> JSON:
    return {"metadata": {"name": name, "labels": {"made-for": "paging"}}, "data": data}


# ------------------------------------------------------------------------------------ credentials


@pytest.mark.parametrize("context", [controlplane.TOKEN, controlplane.CERTIFICATE])
async def test_token_and_certificate_authenticate(plane: ControlPlane, context: str) -> None:
    async with make_client(plane, context) as client:
        page = await client.list(KINDS["Namespace"])

    assert "kube-system" in {namespace.name for namespace in page.items}


async def test_unprivileged_user_gets_403(plane: ControlPlane) -> None:
    async with make_client(plane, controlplane.UNPRIVILEGED) as client:
        with pytest.raises(ApiError) as error_info:
            await client.list(NODES)

    assert (error_info.value.code, error_info.value.reason) == (403, "Forbidden")
    assert 'User "nobody" cannot list resource "nodes"' in error_info.value.message


async def test_service_account_token_rotation(plane: ControlPlane, tmp_path: Path) -> None:
    host, _, port = plane.url.removeprefix("https://").rpartition(":")
    environ = {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}
    (tmp_path / "ca.crt").write_bytes(plane.ca_file.read_bytes())
    (tmp_path / "token").write_text("expired")
    plane.kubectl("create", "serviceaccount", "unmoor")
    rest_config = config_loader.load(environ=environ, service_account=tmp_path)
    async with KubeApi(rest_config, clock=SystemClock(), random=random.Random(1)) as client:
        with pytest.raises(ApiError, match="401 Unauthorized"):
            await client.list(PODS)

        (tmp_path / "token").write_text(plane.kubectl("create", "token", "unmoor").stdout)

        with pytest.raises(ApiError, match=r"403 .*system:serviceaccount:default:unmoor"):
            await client.list(PODS)


# ---------------------------------------------------------------------------------------- reading


async def test_paged_list_has_one_resource_version(api: KubeApi) -> None:
    names = [f"page-{number:02}" for number in range(25)]
    for name in names:
        await api.create(CONFIG_MAPS.ref(name, "default"), config_map(name, word=name))
    query = Query(namespace="default", labels="made-for=paging")

    first = await api.list(CONFIG_MAPS, query, limit=10)
    await api.delete(CONFIG_MAPS.ref("page-24", "default"))
    second = await api.list(CONFIG_MAPS, query, limit=10, continue_token=first.next)
    third = await api.list(CONFIG_MAPS, query, limit=10, continue_token=second.next)

    items = [*first.items, *second.items, *third.items]
    assert [item.name for item in items] == names
    assert [item.data["word"] for item in items] == names
    assert third.next == ""
    assert first.resource_version == second.resource_version == third.resource_version


async def test_invalid_continue_token_is_rejected(api: KubeApi) -> None:
    with pytest.raises(ApiError) as error_info:
        await api.list(CONFIG_MAPS, limit=1, continue_token="nonsense")

    assert error_info.value.code in {400, 410}


async def test_a_csi_node_without_drivers_is_read(api: KubeApi) -> None:
    ref = CSI_NODES.ref("empty")
    await api.create(ref, {"metadata": {"name": "empty"}, "spec": {"drivers": []}})

    page = await api.list(CSI_NODES)

    assert page.undecodable == ()
    assert [item.spec.drivers for item in page.items if item.name == "empty"] == [()]


async def test_an_unknown_kind_is_not_found(api: KubeApi) -> None:
    ghosts = Resource("Ghost", "ghosts", "nowhere.unmoor.dev", "v1", False, Object)

    with pytest.raises(ApiError) as error_info:
        await api.list(ghosts)

    assert (error_info.value.code, error_info.value.reason) == (404, "NotFound")


async def test_custom_resources_can_be_created_patched_and_watched(api: KubeApi) -> None:
    ref = MACHINES.ref("m-1")
    version = (await api.list(MACHINES)).resource_version
    await api.create(
        ref,
        {"apiVersion": MACHINES.api_version, "kind": "Machine", "metadata": {"name": "m-1"}},
    )
    await api.patch(ref, {"status": {"providerID": "sim:///z/i-1"}}, subresource="status")

    events = api.watch(MACHINES, since=version)
    added, modified = await anext(events), await anext(events)
    await events.aclose()

    assert isinstance(added, ObjectChange)
    assert isinstance(modified, ObjectChange)
    assert (added.type, modified.type) == ("ADDED", "MODIFIED")
    assert modified.object.status.provider_id == "sim:///z/i-1"


# -------------------------------------------------------------------------------------- watching


async def test_watch_ends_after_timeout(plane: ControlPlane) -> None:
    async with make_client(plane, controlplane.TOKEN, watch_s=1.0) as client:
        version = (await client.list(NODES)).resource_version

        events = [event async for event in client.watch(NODES, since=version)]

    assert all(isinstance(event, Bookmark) for event in events)


class NameSink:
    """An informer sink that tracks only object names."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self.changed = asyncio.Event()

    def begin_list(self, _resource: Resource[Any]) -> None:
        pass

    def replace_steps(
        self,
        resource: Resource[Any],  # noqa: ARG002
        objects: Sequence[Any],
        version: str,  # noqa: ARG002
        undecodable: Sequence[Undecodable] = (),
    ) -> Iterator[None]:
        assert not undecodable
        self.names = {obj.name for obj in objects}
        self.changed.set()
        yield from ()

    def put(self, _resource: Resource[Any], obj: Any) -> None:
        self.names.add(obj.name)
        self.changed.set()

    def drop(self, _resource: Resource[Any], obj: Any) -> None:
        self.names.discard(obj.name)
        self.changed.set()

    def mark_undecodable(self, _resource: Resource[Any], undecodable: Undecodable) -> None:
        raise AssertionError(undecodable)

    async def wait_until(self, name: str, *, is_present: bool) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while (name in self.names) != is_present:
                self.changed.clear()
                await self.changed.wait()


async def test_informer_misses_nothing_across_server_restart(
    plane: ControlPlane, api: KubeApi
) -> None:
    """The restarted server returns 410 for old resource versions, so the informer relists."""
    names, problems = NameSink(), list[str]()
    informer = Informer(
        api,
        names,
        SystemClock(),
        jitter=lambda: 0.0,
        report=lambda _, problem: problems.append(problem),
    )
    informer_task = asyncio.create_task(
        informer.run([CONFIG_MAPS], {"ConfigMap": Query(namespace="default")})
    )
    await informer.wait_synced()
    await api.create(CONFIG_MAPS.ref("before", "default"), config_map("before"))
    await names.wait_until("before", is_present=True)

    await asyncio.to_thread(plane.restart_apiserver)
    await api.create(CONFIG_MAPS.ref("after", "default"), config_map("after"))
    await api.delete(CONFIG_MAPS.ref("before", "default"))

    await names.wait_until("after", is_present=True)
    await names.wait_until("before", is_present=False)
    informer_task.cancel()
    with pytest.raises(asyncio.CancelledError):  # It had not ended by itself.
        await informer_task
    assert problems


async def test_stopped_server_is_unreachable(plane: ControlPlane, api: KubeApi) -> None:
    await api.get(KINDS["Namespace"].ref("default"))
    await asyncio.to_thread(plane.stop_component, "kube-apiserver")
    try:
        with pytest.raises(Unreachable):
            await api.get(KINDS["Namespace"].ref("default"))
    finally:
        await asyncio.to_thread(plane.start_component, "kube-apiserver")

    assert (await api.get(KINDS["Namespace"].ref("default")))["metadata"]["name"] == "default"


# API errors


async def test_eviction_blocked_by_pdb(api: KubeApi) -> None:
    ref = PODS.ref("guarded", "default")
    pod = pod_manifest("guarded", {"labels": {"app": "guarded"}}, on="nowhere")
    created = await api.create(ref, pod)
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    await api.patch(ref, {"status": ready}, patch_type="strategic", subresource="status")
    pdb = PDBS.ref("guard", "default")
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "guarded"}}}
    await api.create(pdb, {"metadata": {"name": "guard"}, "spec": spec})
    status = {
        "observedGeneration": 1,
        "disruptionsAllowed": 0,
        "currentHealthy": 1,
        "desiredHealthy": 1,
        "expectedPods": 1,
    }
    await api.patch(pdb, {"status": status}, subresource="status")
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": "guarded", "namespace": "default"},
        "deleteOptions": {"preconditions": {"uid": created["metadata"]["uid"]}},
    }

    with pytest.raises(ApiError) as error_info:
        await api.create(ref, eviction, subresource="eviction")
    assert (error_info.value.code, error_info.value.reason) == (429, "TooManyRequests")
    assert "disruption budget" in error_info.value.message
    assert error_info.value.status["details"]["causes"][0]["reason"] == "DisruptionBudget"

    await api.patch(pdb, {"status": {"disruptionsAllowed": 1}}, subresource="status")
    response = await api.create(ref, eviction, subresource="eviction", dry_run=True)
    assert response["status"] == "Success"
    eviction["deleteOptions"] = {"preconditions": {"uid": "another-uid"}}
    with pytest.raises(ApiError, match="409 Conflict"):
        await api.create(ref, eviction, subresource="eviction")


async def test_already_exists_and_conflict_are_distinguished(api: KubeApi) -> None:
    ref = CONFIG_MAPS.ref("contended", "default")
    created = await api.create(ref, config_map("contended"))
    stale = created["metadata"]["resourceVersion"]
    await api.patch(ref, {"data": {"word": "new"}})

    async def error_status(request: Any) -> tuple[int, str]:
        with pytest.raises(PortError) as failed:
            await request
        assert isinstance(failed.value, ApiError)
        return failed.value.code, failed.value.reason

    assert await error_status(api.create(ref, config_map("contended"))) == (409, "AlreadyExists")
    stale_patch = {"metadata": {"resourceVersion": stale}, "data": {"word": "newer"}}
    assert await error_status(api.patch(ref, stale_patch)) == (409, "Conflict")
    for options in (DeleteOptions(uid="another-uid"), DeleteOptions(resource_version=stale)):
        assert await error_status(api.delete(ref, options)) == (409, "Conflict")
    assert (await api.get(ref))["data"] == {"word": "new"}


async def test_server_side_apply_sets_field_manager(api: KubeApi) -> None:
    ref = CONFIG_MAPS.ref("applied", "default")
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}}

    created = await api.patch(ref, {**body, "data": {"word": "one"}}, patch_type="apply")

    assert [field["manager"] for field in created["metadata"]["managedFields"]] == ["unmoor"]


# ---------------------------------------------------------------------------------------- events


async def test_events_appear_in_kubectl_describe(plane: ControlPlane, api: KubeApi) -> None:
    node = await api.create(NODES.ref("talked-about"), {"metadata": {"name": "talked-about"}})
    ref = NODES.ref("talked-about", uid=node["metadata"]["uid"])
    recorder = EventRecorder(api, SystemClock(), component="karpenter")
    now = datetime.now(UTC)  # noqa: TID251  # kubectl computes ages from the host clock
    event = Publish(regarding=ref, reason="Unconsolidatable", message="pdb default/x prevents it")
    for minutes in (30, 15, 0):
        recorder.publish(event, now - timedelta(minutes=minutes))
        await recorder.flush()

    described = (await asyncio.to_thread(plane.kubectl, "describe", "node", "talked-about")).stdout
    line = next(line for line in described.splitlines() if "Unconsolidatable" in line)
    columns = line.split()
    assert columns[:2] == ["Normal", "Unconsolidatable"]
    assert "(x3 over 30m)" in line
    assert "karpenter" in columns
    assert line.endswith("pdb default/x prevents it")
    assert (recorder.sent, dict(recorder.dropped)) == (3, {})
