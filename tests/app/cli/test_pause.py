"""``unmoor pause`` and ``unmoor resume`` against a loopback API server."""

import asyncio
import json
from datetime import datetime

import pytest
from click.testing import CliRunner

from tests.support.app import loopback_cluster
from tests.support.model.v1_manifests import hashed_node_pool
from unmoor.analysis.mistakes.values import check_pause
from unmoor.app.cli import main
from unmoor.model import handover, kinds, names
from unmoor.model.config import settings
from unmoor.model.core.meta import Ref
from unmoor.model.moment import rfc3339
from unmoor.model.state import pause

POOL = kinds.NODE_POOLS.ref("default")
SETTINGS = kinds.CONFIG_MAPS.ref(settings.CONFIG_MAP_NAME, "karpenter")
LEASE = kinds.LEASES.ref("unmoor", "karpenter")
WHY = ("--reason", "incident", "--by", "ops")
VALUE = "by=ops, reason=incident"
each_target = pytest.mark.parametrize("target", ["--all", "nodepool/default"])


def create(cluster, ref, metadata=None, **body):
    cluster.server.create(ref, {"metadata": {"name": ref.name, **(metadata or {})}, **body})


def add_controller(cluster, namespace):
    create(cluster, Ref("Namespace", namespace))
    renewed = rfc3339(cluster.clock.now().wall).replace("Z", ".000000Z")
    spec = {"holderIdentity": "a", "renewTime": renewed, "leaseDurationSeconds": 3600}
    create(cluster, kinds.LEASES.ref(LEASE.name, namespace), spec=spec)


def add_pool(cluster, name, *, is_adopted=True):
    ref, pool = kinds.NODE_POOLS.ref(name), hashed_node_pool()
    pool["metadata"]["name"] = name
    created = cluster.server.create(ref, pool)
    if is_adopted:
        cluster.server.patch(ref, handover.adopt_patch(created))


@pytest.fixture
async def cluster(tmp_path):
    async with loopback_cluster.serve_cluster(tmp_path, api="v1") as served:
        add_controller(served, "karpenter")
        add_pool(served, "default")
        create(served, SETTINGS, data={"unmoor.evictionCost": "10m"})
        yield served


async def run(cluster, *args):
    argv = (*args, "--kubeconfig", str(cluster.kubeconfig))
    return await asyncio.to_thread(CliRunner().invoke, main, argv, catch_exceptions=False)


async def run_json(cluster, *args):
    result = await run(cluster, *args, "-o", "json")
    assert result.exit_code == 0, result.stderr
    return json.loads(result.stdout)


def get_value(cluster, target):
    if target == "--all":
        return cluster.server.get(SETTINGS).get("data", {}).get(pause.SETTING)
    return cluster.server.get(POOL)["metadata"]["annotations"].get(names.PAUSED)


@each_target
async def test_a_pause_can_be_previewed_repeated_and_ended(cluster, target):
    for args, result, value in (
        (("pause", *WHY, "--dry-run"), "paused", None),
        (("pause", *WHY), "paused", VALUE),
        (("pause", *WHY), "unchanged", VALUE),
        (("resume", "--dry-run"), "resumed", VALUE),
        (("resume",), "resumed", None),
        (("resume",), "unchanged", None),
    ):
        report = await run_json(cluster, *args, target)

        assert [change["result"] for change in report["changes"]] == [result]
        assert (report["warnings"], get_value(cluster, target)) == ([], value)
        assert report["commands" if args[0] == "pause" else "holds"] == []
    assert cluster.server.get(SETTINGS)["data"] == {"unmoor.evictionCost": "10m"}


async def test_a_dry_run_says_what_would_happen(cluster):
    paused = await run(cluster, "pause", "--all", *WHY, "--for", "2101h20m", "--dry-run")
    await run(cluster, "pause", "--all", *WHY)
    resumed = await run(cluster, "resume", "--all", "--dry-run")

    assert "the cluster would be paused by ops" in paused.stdout
    assert "The pause would end in 87d13h." in paused.stdout
    assert "the cluster would be removed\n  It is now paused by ops" in resumed.stdout


async def test_a_longer_pause_is_shortened_only_with_force(cluster):
    await run(cluster, "pause", "--all", *WHY)
    shorter = ("pause", "--all", "--reason", "deploy", "--for", "2 hours")

    kept = await run(cluster, *shorter)
    assert "is already paused by ops: incident" in kept.stdout
    assert "--force" in kept.stderr
    assert get_value(cluster, "--all") == VALUE

    forced = await run(cluster, *shorter, "--force")
    assert "ends in 2h.\n  It was paused by ops: incident" in forced.stdout
    left = pause.parse_pause(get_value(cluster, "--all")).until - cluster.clock.now().wall
    assert round(left.total_seconds() / 3600) == 2


@each_target
async def test_the_reason_stays_text_and_shows_in_explain_and_check(cluster, target):
    reason = "a, until=2020-01-01\n\x1b[2J<b>"
    args = ("--reason", reason, "--by", "x, until=2020-01-01", "--until", "2999-01-01")

    results = [await run(cluster, "pause", target, *args)]
    results += [await run(cluster, "explain", "nodepool/default"), await run(cluster, "check")]

    for result in results:
        text = " ".join(result.stdout.split())
        assert "until 2999-01-01T00:00:00Z: a, until=2020-01-01 \\x1b[2J<b>" in text
        assert ("run `unmoor resume" in text) == (result is not results[0])
    assert get_value(cluster, target).isprintable()


@pytest.mark.parametrize("target", ["--all", "nodepool/default"])
async def test_a_pause_names_the_command_that_ends_it(cluster, target):
    paused = await run(cluster, "pause", target)

    assert f"until you run `unmoor resume {target}`." in paused.stdout


async def test_resume_lists_what_still_holds_disruption(cluster):
    add_pool(cluster, "batch")
    add_pool(cluster, "karpenters", is_adopted=False)
    create(cluster, kinds.NODES.ref("a"), {"annotations": {names.PAUSED: "forensics"}})
    cluster.server.patch(SETTINGS, {"data": {"unmoor.applyOnly": "true"}})
    await run(cluster, "pause", "--all", *WHY)
    await run(cluster, "pause", "batch", "--reason", "migration")

    pool = await run(cluster, "resume", "default")
    everything = await run(cluster, "resume", "--all")

    assert "nodepool/default has no pause of its own" in pool.stdout
    assert "the cluster is paused by ops: incident; run `unmoor resume --all`" in pool.stdout
    assert "batch" not in pool.stdout
    assert "incident; run" not in everything.stdout
    for hold in (
        "migration; run `unmoor resume nodepool/batch`",
        "node/a: paused: forensics",
        "nodepool/karpenters: it is not adopted",
        "unmoor.applyOnly",
    ):
        assert hold in everything.stdout


@each_target
async def test_a_pause_without_effect_says_so(cluster, target):
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))
    cluster.server.delete(LEASE)

    result = await run(cluster, "pause", target, *WHY)

    assert "nothing reads the pause" in result.stderr
    assert "still disrupts what is not adopted: nodepool/default" in result.stderr
    assert get_value(cluster, target) == VALUE


@each_target
async def test_an_observer_reads_the_pause(cluster, target):
    spec = cluster.server.get(LEASE)["spec"]
    cluster.server.delete(LEASE)
    create(cluster, kinds.LEASES.ref(names.OBSERVER_LEASE, LEASE.namespace), spec=spec)

    [warning] = (await run_json(cluster, "pause", target, *WHY))["warnings"]

    assert "the pause only stops the observer's proposals" in warning


async def test_webhook_mode_is_said_to_ignore_the_pause(cluster):
    spec = cluster.server.get(LEASE)["spec"]
    cluster.server.delete(LEASE)
    create(cluster, kinds.LEASES.ref(names.WEBHOOK_LEASE, LEASE.namespace), spec=spec)

    [warning] = (await run_json(cluster, "pause", "--all", *WHY))["warnings"]

    assert warning.startswith("the controller runs in webhook mode, which ignores pauses")


async def test_a_standalone_pool_needs_no_adoption(cluster):
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))
    own = {"labels": {names.NODE_POOL: "default"}, "annotations": {names.MANAGED_BY: "test"}}
    create(cluster, kinds.NODES.ref("a"), own)

    assert (await run_json(cluster, "pause", "default", *WHY))["warnings"] == []


async def test_a_provisioner_is_paused_too(tmp_path):
    async with loopback_cluster.serve_cluster(tmp_path) as cluster:
        await cluster.create_node_claim("a", cluster_name="test")

        result = await run(cluster, "pause", "provisioner/default", *WHY)

        metadata = cluster.server.get(kinds.PROVISIONERS.ref("default"))["metadata"]
    assert result.stdout.startswith("provisioner/default is paused by ops: incident\n")
    assert metadata["annotations"][names.PAUSED] == VALUE


@pytest.mark.parametrize("has_settings", [True, False])
async def test_a_namespace_without_the_controller_is_an_error(cluster, has_settings):
    cluster.server.delete(LEASE)
    add_controller(cluster, "ops")
    wrong = kinds.CONFIG_MAPS.ref(SETTINGS.name, "default")
    if has_settings:
        cluster.server.create(wrong, {"metadata": {"name": wrong.name}})

    result = await run(cluster, "pause", "--all", "--namespace=default", *WHY)

    assert (result.exit_code, cluster.server.has(wrong)) == (1, has_settings)
    assert "--namespace ops" in result.stderr


async def test_the_pause_goes_to_the_namespace_of_the_controller(cluster):
    cluster.server.delete(LEASE)
    add_controller(cluster, "ops")

    result = await run(cluster, "pause", "--all", *WHY)

    assert result.exit_code == 0, result.output
    assert (
        "unmoor.paused" in cluster.server.get(kinds.CONFIG_MAPS.ref(SETTINGS.name, "ops"))["data"]
    )
    assert "unmoor.paused" not in (cluster.server.get(SETTINGS).get("data") or {})


async def test_missing_settings_are_created_unless_the_chart_has_others(cluster):
    cluster.server.delete(SETTINGS)
    other = kinds.CONFIG_MAPS.ref("own", "karpenter")
    create(cluster, other, {"labels": {"app.kubernetes.io/name": "unmoor"}})

    refused = await run(cluster, "pause", "--all", *WHY)
    assert (refused.exit_code, cluster.server.has(SETTINGS)) == (1, False)
    assert "use --settings-name own" in refused.stderr

    cluster.server.delete(other)
    assert "keeps its last settings" in (await run(cluster, "resume", "--all")).stderr
    assert "the pause creates it" in (await run(cluster, "pause", "--all", *WHY)).stderr
    assert get_value(cluster, "--all") == VALUE


async def test_helm_can_import_the_settings_that_a_pause_creates(cluster):
    cluster.server.delete(SETTINGS)

    await run(cluster, "pause", "--all", *WHY)

    metadata = cluster.server.get(SETTINGS)["metadata"]
    assert metadata["labels"] == {"app.kubernetes.io/managed-by": "Helm"}
    assert metadata["annotations"] == {
        "meta.helm.sh/release-name": "unmoor",
        "meta.helm.sh/release-namespace": "karpenter",
    }
    assert "Helm manages" not in (await run(cluster, "resume", "--all")).stderr


async def test_settings_that_helm_manages_are_changed_with_a_warning(cluster):
    cluster.server.patch(
        SETTINGS, {"metadata": {"annotations": {"meta.helm.sh/release-name": "u"}}}
    )

    paused = await run(cluster, "pause", "--all", *WHY)
    assert get_value(cluster, "--all") == VALUE
    resumed = await run(cluster, "resume", "--all")

    assert "Helm manages configmap/karpenter/karpenter-global-settings" in paused.stderr
    assert "remove it there too" in resumed.stderr


@pytest.mark.parametrize(
    ("target", "forbidden", "message"),
    [
        ("--all", ("patch", "ConfigMap"), "you need get and patch on the ConfigMap"),
        ("default", ("patch", "NodePool"), "you need get, list and patch on nodepools"),
        ("default", ("list", "NodePool"), "you need get, list and patch on nodepools"),
        ("default defualt", None, "nodepool/defualt not found; did you mean default?"),
    ],
)
async def test_a_failure_names_its_remedy_and_changes_nothing(cluster, target, forbidden, message):
    cluster.forbidden.add(forbidden)

    result = await run(cluster, "pause", *target.split(), *WHY)

    assert (result.exit_code, result.stdout) == (1, "")
    assert message in result.stderr
    assert get_value(cluster, "--all") is get_value(cluster, "default") is None


@pytest.mark.slow
async def test_reads_that_fail_or_hang_do_not_prevent_the_change(cluster):
    cluster.hanging_kinds.add("Disruption")
    cluster.forbidden |= {("list", "Lease"), ("list", "Node"), ("list", "NodePool")}

    paused = await run_json(cluster, "pause", "--all", *WHY)
    assert (paused["commands"], get_value(cluster, "--all")) == (None, VALUE)
    assert "cannot list disruptions (the request timed out)" in paused["warnings"][0]

    resumed = await run_json(cluster, "resume", "--all")
    assert (resumed["holds"], get_value(cluster, "--all")) == (None, None)
    assert "could not check what still holds" in resumed["warnings"][-1]


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("pause", *WHY), "either nodepool/NAME or --all"),
        (("resume", "default", "--all"), "either nodepool/NAME or --all"),
        (("pause", "node/a", *WHY), "is not a NodePool"),
        *(
            (("pause", "--all", *WHY, "--for", end), message)
            for end, message in {
                "30": "has no unit",
                "1M": "30d for a month",
                "-2h": "not in the future",
                "2020-01-01": "not in the future",
                "0001-01-01T00:00+05:00": "not in the future",
                "": "neither a duration nor a time",
                "25:00": "neither a duration nor a time",
                "18:00 Mars/Base": "unknown time zone",
                "9999w" * 9: "too far away",
            }.items()
        ),
    ],
)
def test_bad_arguments_are_usage_errors(args, message, tmp_path):
    result = CliRunner().invoke(main, [*args, "--kubeconfig", str(tmp_path / "none")])

    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.parametrize(
    ("text", "end"),
    [
        ("90m", "2026-10-24T13:30Z"),
        ("+1d 2 Hours", "2026-10-25T14:00Z"),
        ("18:00", "2026-10-24T18:00Z"),
        ("18:00 utc", "2026-10-24T18:00Z"),
        ("18:00+02:00", "2026-10-24T16:00Z"),
        ("9:30", "2026-10-25T09:30Z"),
        ("9:30 europe/berlin", "2026-10-25T08:30Z"),  # Summer time ends in that night.
        ("2026-12-01", "2026-12-01T00:00Z"),
        ("2026-12-01 18:00", "2026-12-01T18:00Z"),
        ("2026-12-01t18:00:00z", "2026-12-01T18:00Z"),
        ("2026-12-01 18:00 America/New_York", "2026-12-01T23:00Z"),
    ],
)
def test_the_end_is_a_duration_or_a_time(text, end):
    now = datetime.fromisoformat("2026-10-24T12:00:00.5Z")

    assert pause.parse_end(text, now) == datetime.fromisoformat(end)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("18:00 Europe/Berln", "'Europe/Berln' is an unknown time zone"),
        ("2026-12-01 18:00 CEST", "'CEST' is an unknown time zone"),
        ("6:00 pm", "neither a duration nor a time"),
        ("2026-12-01 25:00", "neither a duration nor a time"),
        ("999999d", "too far away"),
    ],
)
def test_a_wrong_end_names_the_wrong_part(text, message):
    with pytest.raises(ValueError, match=message):
        pause.parse_end(text, datetime.fromisoformat("2026-10-24T12:00:00Z"))


@pytest.mark.parametrize("by", ["", "ops"])
def test_a_reason_that_reads_like_an_end_is_no_mistake(by):
    wanted = pause.make_pause(by, "see the ticket, until=2027-01-01", None)

    assert pause.parse_pause(wanted.format()) == wanted
    assert list(check_pause("nodepool/default", names.PAUSED, wanted.format())) == []


async def test_a_pause_needs_no_reason(cluster):
    await run(cluster, "pause", "--all", "--by=ops")

    assert cluster.server.get(SETTINGS)["data"]["unmoor.paused"] == "by=ops"
