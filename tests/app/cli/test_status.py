"""``unmoor status`` against the embedded API server: the controllers, CRDs and permissions."""

import json
import re

import pytest
from click.testing import CliRunner

from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.app.rollouts import drift_command
from tests.support.app.run import run_controller
from tests.support.model.v1_manifests import hashed_node_pool
from tests.support.real_time import wait_until
from unmoor.app.cli import main
from unmoor.app.operator.beside import BesideOptions
from unmoor.model import handover, kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.core.meta import Ref
from unmoor.model.moment import rfc3339, rfc3339_micro
from unmoor.policy.modes.karpenter_lease import LEASE_NAME as KARPENTER
from unmoor.sim import fixtures
from unmoor.snapshot.instance_types import PriceSource

POOL = Ref("NodePool", "default")
PUBLISHED = {names.MODE: "beside", names.PRICE_SOURCE: "/etc/acme.csv", names.SPOT_PRICES: "real"}


@pytest.fixture
async def cluster(tmp_path):
    created = LoopbackCluster(tmp_path)
    await created.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
    pool = await created.api.create(POOL, hashed_node_pool())
    await created.api.patch(POOL, handover.adopt_patch(pool))
    await add_lease(created, KARPENTER, {})
    return created


async def add_lease(cluster, name="unmoor", annotations=PUBLISHED, age_s=0):
    at = rfc3339_micro(cluster.clock.now().plus(-age_s))
    spec = {"holderIdentity": "acme-0_1", "leaseDurationSeconds": 600, "renewTime": at}
    body = {"metadata": {"name": name, "annotations": annotations}, "spec": spec}
    await cluster.api.create(Ref("Lease", name, namespace="karpenter"), body)


async def read(cluster, *command):
    result = await cluster.run(*(command or ["status"]), "-o", "json")
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


async def test_it_shows_the_controller_and_its_prices_and_only_lists(cluster):
    await add_lease(cluster)

    result = await cluster.run("status")

    assert "Controller: running in beside mode as karpenter/acme-0\n" in result.stdout
    assert "Prices:     /etc/acme.csv\n" in result.stdout
    assert "Problems" not in result.stdout
    assert {request.verb for request in cluster.requests} == {"list"}


@pytest.mark.parametrize(
    ("spec", "cloud", "pattern"),
    [("+0%", "none", r"catalog us-east-1 [-\d]+, spot estimated"), ("-10%", "aws", "aws -10 %")],
)
def test_a_percentage_is_published_with_the_prices_that_it_adjusts(spec, cloud, pattern):
    assert re.fullmatch(pattern, BesideOptions(PriceSource(spec), spec).describe(cloud))


@pytest.mark.parametrize(("holder", "is_named"), [("acme-0_1", True), ("an-earlier-leader", False)])
async def test_it_names_the_problem_that_the_leader_reports(cluster, holder, is_named):
    report = {"holder": holder, "missingPermissions": "forbidden to list or watch pods"}
    await add_lease(cluster, annotations=PUBLISHED | {names.SELF_REPORT: json.dumps(report)})

    answer = (await read(cluster))["answer"]

    assert answer.startswith("The controller is forbidden to list or watch pods.") is is_named


async def test_an_older_controller_still_says_why_it_lacks_spot_prices(cluster):
    await add_lease(cluster, annotations={names.SPOT_PRICES: "estimated: the port is blocked"})

    assert "the port is blocked" in (await read(cluster))["controller"]["prices"]


@pytest.mark.parametrize(
    ("lease", "state", "cause"),
    [
        (None, "absent", "no controller holds the Lease"),
        ({"age_s": 700}, "stopped", "the controller has stopped"),
        ({"name": names.OBSERVER_LEASE}, "observing", "runs with --observe"),
        ({"annotations": {names.MODE: "standalone"}}, "running", "runs in standalone mode"),
    ],
)
async def test_status_and_explain_name_a_missing_controller(cluster, lease, state, cause):
    if lease:
        await add_lease(cluster, **lease)

    report, explanation = await read(cluster), await read(cluster, "explain", "nodepool/default")

    assert (report["state"], report["controller"]["state"]) == ("unserved", state)
    assert cause in report["answer"]
    assert "unmoor release nodepool/default" in report["problems"][0]["remedy"]
    assert (explanation["outcome"], cause in explanation["answer"]) == ("restricted", True)


@pytest.mark.parametrize(
    ("age_s", "expected"), [(0, "is draining"), (700, "in phase Deleting until a controller runs")]
)
async def test_a_command_drains_only_while_its_controller_runs(cluster, age_s, expected):
    await add_lease(cluster, age_s=age_s)
    ref = Ref("Disruption", "c")
    await cluster.api.create(ref, {"metadata": {"name": "c"}, "spec": drift_command("c")["spec"]})
    await cluster.api.patch(ref, {"status": {"phase": "Deleting"}}, subresource="status")

    [command] = (await read(cluster))["commands"]

    assert expected in command["message"]

    await cluster.run("release", "nodepool/default")

    assert (await read(cluster))["state"] == ("inactive" if age_s else "disrupting")


async def test_it_notices_that_it_has_not_read_the_controllers_settings(cluster):
    await add_lease(cluster)

    report = await read(cluster, "status", "--namespace=default")

    assert report["state"] == "unknown"
    assert "--namespace karpenter" in report["problems"][0]["remedy"]


async def test_it_says_that_karpenter_is_down(cluster):
    await add_lease(cluster)
    await cluster.api.delete(Ref("Lease", KARPENTER, namespace="karpenter"))

    assert KARPENTER in (await read(cluster))["answer"]


@pytest.mark.parametrize(
    ("kinds", "crd"),
    [
        ({"Disruption"}, "disruptions.unmoor.dev"),
        ({"NodePool", "NodeClaim", "Provisioner"}, "nodepools.karpenter.sh"),
    ],
)
async def test_it_names_a_missing_crd(cluster, kinds, crd):
    cluster.unserved_kinds |= kinds

    assert f"the CRD {crd} is not installed" in (await read(cluster))["answer"]
    rollout = await cluster.run("rollout", "status")
    assert (rollout.exit_code, rollout.stdout) == (1, "")
    assert crd in rollout.stderr or "no NodePools" in rollout.stderr


@pytest.mark.parametrize("kind", ["Pod", "NodePool", "NodeClaim", "Disruption", "ConfigMap"])
async def test_it_names_a_missing_permission_instead_of_guessing(cluster, kind):
    await add_lease(cluster)
    cluster.forbidden.add(("list", kind))

    report = await read(cluster)

    assert report["state"] == "unknown"
    assert f"the permission to list {kind.lower()}s is missing" in report["answer"]
    assert report["problems"][0]["remedy"] == "grant deploy/rbac-reader.yaml"


@pytest.mark.parametrize("may_list", [True, False])
async def test_it_quotes_a_warning_event_if_it_may_list_events(cluster, may_list):
    template = fixtures.pod_template("db", {}, containers=[{"name": "db", "image": "db"}])
    database = fixtures.workload(kinds.STATEFUL_SETS, "db", "default", template, replicas=1)
    uid = (await cluster.api.create(*database))["metadata"]["uid"]
    later = cluster.clock.now().plus(300)
    event = {
        "metadata": {"name": "db.1"},
        "involvedObject": {"kind": "StatefulSet", "namespace": "default", "name": "db", "uid": uid},
        "type": "Warning",
        "reason": "FailedCreate",
        "message": "exceeded quota: pods",
        "lastTimestamp": rfc3339(later.replace(microsecond=0)),
    }
    await cluster.api.create(Ref("Event", "db.1", namespace="default"), event)
    if not may_list:
        cluster.forbidden.add(("list", "Event"))

    result = await cluster.run("status", "-o", "json", get_date=lambda: later)

    answer = json.loads(result.stdout)["answer"]
    assert "StatefulSet default/db has no ready pod" in answer
    assert ("exceeded quota" in answer) is may_list


async def test_a_controller_that_cannot_be_seen_is_not_called_absent(cluster):
    cluster.forbidden.add(("list", "Lease"))

    report = await read(cluster)

    assert report["controller"]["state"] == "unknown"
    assert [problem["kind"] for problem in report["problems"]] == ["permission"]


@pytest.mark.parametrize("flags", [(), ("--anonymize", "--verify-steps=0")])
async def test_a_dump_keeps_the_state_of_the_controller(cluster, tmp_path, flags):
    await add_lease(cluster)
    path = tmp_path / "dump.json"
    await cluster.run("dump", str(path), *flags)

    output = CliRunner().invoke(main, ["status", f"--from={path}"]).stdout

    assert "Controller: running in beside mode" in output
    assert "Problems" not in output
    assert ("acme" in path.read_text()) is not bool(flags)


@pytest.mark.slow
async def test_a_real_controller_publishes_its_mode_its_prices_and_deleted_settings(tmp_path):
    cluster = LoopbackCluster(tmp_path, "v1alpha5")
    await cluster.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
    leases = cluster.server.store.tables["Lease"].objects
    async with cluster.serve(), run_controller(cluster):
        await wait_until("the Lease is renewed", lambda: names.MODE in str(leases), timeout_s=60)
        controller = (await read(cluster))["controller"]

        config = Ref("ConfigMap", CONFIG_MAP_NAME, namespace="karpenter")
        data = {"unmoor.paused": "true", "unmoor.surge": "false"}
        await cluster.api.create(config, {"metadata": {"name": config.name}, "data": data})
        await cluster.api.delete(config)
        await wait_until("it reports", lambda: "keptSettings" in str(leases), timeout_s=60)
        answer = (await read(cluster))["answer"]

    assert "was deleted, and the controller still applies its unmoor.paused" in answer
    assert controller["mode"] == "standalone"
    assert controller["prices"].startswith("catalog us-east-1")


@pytest.mark.parametrize(
    ("server_ahead_s", "age_s", "state"), [(3600, 0, "stopped"), (-3600, 3600, "running")]
)
async def test_it_uses_the_time_of_the_api_server(cluster, server_ahead_s, age_s, state):
    await add_lease(cluster, age_s=age_s)
    date = cluster.clock.now().plus(server_ahead_s)

    result = await cluster.run("status", "-o", "json", get_date=lambda: date)

    assert json.loads(result.stdout)["controller"]["state"] == state
