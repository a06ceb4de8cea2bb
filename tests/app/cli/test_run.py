"""``unmoor run`` as a subprocess: ports, logs and shutdown."""

import asyncio
import json
import signal
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support import ports
from tests.support.app import loopback_cluster
from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.app.run import TIMEOUT_S, run_controller, start
from tests.support.real_time import wait_until
from unmoor.app.cli.run import CLUSTER_NAME_PLACEHOLDER
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.runtime.ports import ApiError

LEASE = Ref("Lease", "unmoor", namespace="karpenter")


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        yield served


async def run_expecting_failure(cluster: LoopbackCluster, *args: str) -> tuple[int, str]:
    """Return the exit code and last stderr line of a process that fails to start."""
    process = await start(cluster, *args)
    _, err = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
    assert process.returncode is not None
    assert b"Traceback" not in err
    return process.returncode, err.decode().splitlines()[-1]


def lease_holder(cluster: LoopbackCluster) -> str | None:
    try:
        identity: str = cluster.server.get(LEASE)["spec"].get("holderIdentity", "")
    except ApiError:
        return None
    return identity


async def test_serves_probes_and_metrics_and_releases_lease(cluster: LoopbackCluster) -> None:
    async with run_controller(cluster, "--identity=one") as unmoor:
        await unmoor.wait_for_log("leading")

        assert lease_holder(cluster) == "one"
        assert await unmoor.get("health_port", "/healthz") == (200, "ok\n")
        assert await unmoor.get("health_port", "/readyz") == (200, "ok\n")
        code, text = await unmoor.get("metrics_port", "/metrics")
        assert code == 200
        assert "# TYPE karpenter_nodes_terminated counter" in text
        assert "karpenter_nodes_leases_deleted 0.0" in text

        code = await unmoor.stop()

    assert code == 0
    assert lease_holder(cluster) == ""
    assert unmoor.messages()[-1] == "stopped"


async def test_second_replica_waits_and_takes_over(cluster: LoopbackCluster) -> None:
    async with run_controller(cluster, "--identity=one") as first:
        await first.wait_for_log("leading")
        async with run_controller(cluster, "--identity=two") as second:
            assert await second.get("health_port", "/readyz") == (200, "ok\n")
            await second.wait_for_log("waiting for the lease")
            assert "leading" not in second.messages()

            await first.stop()
            await second.wait_for_log("leading")

            assert lease_holder(cluster) == "two"


async def test_node_claim_is_launched_and_deleted_node_is_drained(cluster: LoopbackCluster) -> None:
    await cluster.create_node_claim("m1", cluster_name="shop")
    await cluster.create_deployment("web", 1)
    async with run_controller(cluster, "--no-leader-election") as unmoor:
        await unmoor.wait_for_log("launched machine")
        await unmoor.wait_for_log("machine initialized")
        name = cluster.server.get(Ref("Machine", "m1"))["status"]["nodeName"]
        await wait_until("the pod runs", lambda: cluster.running_pods(name))
        await cluster.api.delete(Ref("Node", name))
        await unmoor.wait_for_log("removed finalizer from machine")
        await unmoor.wait_for_log("created machine")
        messages = unmoor.messages()
        launched = await unmoor.wait_for_log("launched machine")
        _, metrics = await unmoor.get("metrics_port", "/metrics")
        await unmoor.stop()

    order = ["cordoned node", "moved pod", "terminated instance", "removed finalizer from node"]
    assert [message for message in messages if message in order] == order
    assert launched["machine"] == "m1"
    assert launched["provider-id"].startswith("sim:///")
    assert launched["instance-type"] == "m5.large"
    assert lease_holder(cluster) is None
    assert 'karpenter_nodes_terminated{provisioner="default"} 1.0' in metrics
    assert 'karpenter_machines_launched{provisioner="default"}' in metrics
    created = 'karpenter_machines_created{provisioner="default",reason="provisioning"} 1.0'
    assert created in metrics, "the evicted pod needs a new machine"
    assert 'cloudprovider_duration_seconds_count{controller="unmoor",method="Create"' in metrics
    assert "karpenter_pods_state{" in metrics
    assert "karpenter_pods_startup_time_seconds_count" in metrics
    assert 'controller_runtime_active_workers{controller="machine"}' in metrics


async def test_missing_crds_are_reported_with_remedy(cluster: LoopbackCluster) -> None:
    cluster.unserved_kinds |= {"Machine", "Disruption"}

    code, error = await run_expecting_failure(cluster)

    assert code == 1
    assert error == (
        "unmoor: the API server does not serve disruptions.unmoor.dev/v1alpha1, "
        "machines.karpenter.sh/v1alpha5: add the missing CRDs with "
        "`unmoor crds --mode standalone | kubectl create -f -`, "
        "which leaves existing ones as they are"
    )


async def test_missing_permissions_are_reported_with_remedy(cluster: LoopbackCluster) -> None:
    cluster.forbidden.add(("list", "Machine"))

    code, error = await run_expecting_failure(cluster)

    assert code == 1
    assert error == (
        "unmoor: cannot list machines (you may not list machines): "
        "grant the permissions in deploy/rbac.yaml"
    )


async def test_port_in_use_is_reported_with_remedy(cluster: LoopbackCluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]

        code, error = await run_expecting_failure(cluster, f"--health-port={port}")

    assert code == 1
    assert error.startswith(f"unmoor: --health-port: cannot listen on 127.0.0.1:{port}: ")
    assert error.endswith("; choose another port, or 0 for a free one")


async def test_unreachable_server_is_reported_with_remedy(cluster: LoopbackCluster) -> None:
    port = ports.free()
    text = json.loads(cluster.kubeconfig.read_text())
    text["clusters"][0]["cluster"]["server"] = f"http://127.0.0.1:{port}"
    cluster.kubeconfig.write_text(json.dumps(text))

    code, error = await run_expecting_failure(cluster)

    assert code == 1
    assert error.startswith(f"unmoor: http://127.0.0.1:{port}: GET /apis/")
    assert f"check the server address in {cluster.kubeconfig}" in error


def _has_event(cluster: LoopbackCluster, reason: str) -> bool:
    events = cluster.server.store.tables["Event"].objects.values()
    return any(event["reason"] == reason for event in events)


async def test_settings_are_read_and_invalid_value_is_logged_once(cluster: LoopbackCluster) -> None:
    name = "karpenter-global-settings"
    await cluster.api.create(
        Ref("ConfigMap", name, namespace="karpenter"),
        {
            "metadata": {"name": name, "namespace": "karpenter"},
            "data": {"aws.clusterName": "from-settings", "batchMaxDuration": "soon"},
        },
    )
    async with run_controller(cluster, "--cluster-name=") as unmoor:
        starting = await unmoor.wait_for_log("starting")
        await wait_until("an InvalidSetting event", lambda: _has_event(cluster, "InvalidSetting"))

    assert starting["cluster"] == "from-settings"
    (logged,) = (line for line in unmoor.log if "batchMaxDuration" in str(line))
    assert (logged["message"], logged["level"]) == ("invalid object", "error")
    assert "data[batchMaxDuration] is 'soon'" in logged["error"]


async def test_custom_prices_are_recorded_on_launched_node_claim(
    cluster: LoopbackCluster, tmp_path: Path
) -> None:
    file = tmp_path / "mine.json"
    file.write_text('{"m5.large": {"*": {"on-demand": 0.25}}, "m5.lrage": {"*": {"spot": 1}}}')
    await cluster.create_node_claim("m-a", cluster_name="test")

    def annotations() -> dict[str, str]:
        current: dict[str, str] = cluster.server.get(Ref("Machine", "m-a"))["metadata"][
            "annotations"
        ]
        return current

    async with run_controller(cluster, "--cluster-name=test", f"--prices={file}") as unmoor:
        starting = await unmoor.wait_for_log("starting")
        warning = await unmoor.wait_for_log("some prices were ignored")
        await wait_until("a price", lambda: names.PRICE in annotations())

    assert starting["prices"] == "mine.json"
    assert warning["problem"].endswith("ignored m5.lrage * spot (not in the instance catalog)")
    assert annotations()[names.PRICE] == "0.25"
    assert annotations()[names.PRICE_BOOK] == "mine.json"


async def test_missing_cloud_and_cluster_name_are_warned_about(cluster: LoopbackCluster) -> None:
    async with run_controller(cluster, "--cluster-name=", "--cloud=none") as unmoor:
        messages = unmoor.messages()

    assert "no cluster name is set, so no node is managed" in messages
    assert "no cloud provider is set, so no node is managed" in messages


@pytest.mark.slow
async def test_cluster_name_mismatch_is_warned_about_once(cluster: LoopbackCluster) -> None:
    await cluster.create_node_claim("m1", cluster_name="shop")
    async with run_controller(cluster, "--cluster-name=shpo") as unmoor:
        await unmoor.wait_for_log("leading")
        warning = await unmoor.wait_for_log("no node is managed under this cluster name")
        messages = unmoor.messages()
    async with run_controller(cluster) as unmoor:
        await unmoor.wait_for_log("launched machine")
        messages_with_correct_name = unmoor.messages()

    assert warning["level"] == "warning"
    assert warning["problem"] == (
        "no Machine is annotated unmoor.dev/managed-by: shpo; annotated for other clusters: 1 for "
        "shop"
    )
    assert warning["remedy"].startswith("check --cluster-name")
    assert messages.count("no node is managed under this cluster name") == 1
    assert "no node is managed under this cluster name" not in messages_with_correct_name


async def test_cluster_name_placeholder_is_rejected(cluster: LoopbackCluster) -> None:
    deploy = Path(__file__).parents[3] / "deploy"
    for file in ("deployment.yaml", "unmoor.service"):
        assert "--cluster-name" in (deploy / file).read_text()
        assert CLUSTER_NAME_PLACEHOLDER in (deploy / file).read_text()

    code, error = await run_expecting_failure(cluster, f"--cluster-name={CLUSTER_NAME_PLACEHOLDER}")

    assert code == 2
    assert "CHANGE-ME is a placeholder: replace it with the cluster name" in error


async def test_hanging_lease_release_does_not_prevent_a_clean_exit(
    cluster: LoopbackCluster,
) -> None:
    async with run_controller(cluster) as unmoor:
        await unmoor.wait_for_log("leading")
        cluster.hanging_kinds.add("Lease")

        code = await unmoor.stop()

    assert code == 0
    assert unmoor.messages()[-1] == "stopped"


async def test_duplicate_signal_still_releases_lease(cluster: LoopbackCluster) -> None:
    async with run_controller(cluster, "--identity=one") as unmoor:
        await unmoor.wait_for_log("leading")

        unmoor.process.send_signal(signal.SIGINT)
        code = await unmoor.stop(signal.SIGTERM)

    assert code == 0
    assert lease_holder(cluster) == ""
    assert unmoor.messages()[-1] == "stopped"


async def test_systemd_is_notified_of_readiness_and_stop(
    cluster: LoopbackCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = tmp_path / "notify"
    notifications: list[str] = []
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(address))
        manager.setblocking(False)
        asyncio.get_running_loop().add_reader(
            manager.fileno(), lambda: notifications.append(manager.recv(4096).decode())
        )
        monkeypatch.setenv("NOTIFY_SOCKET", str(address))
        monkeypatch.setenv("WATCHDOG_USEC", "500000")
        async with run_controller(cluster) as unmoor:
            await wait_until(
                "a second watchdog ping", lambda: notifications.count("WATCHDOG=1") >= 2
            )
            await wait_until("the lease", lambda: "STATUS=leading" in notifications)
            await unmoor.stop()
        await wait_until("the stop notification", lambda: notifications[-1] == "STOPPING=1")
        asyncio.get_running_loop().remove_reader(manager.fileno())

    assert notifications.index("READY=1") < notifications.index("STATUS=leading")
