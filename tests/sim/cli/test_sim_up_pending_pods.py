"""How ``unmoor sim up`` reports pending pods."""

from pathlib import Path

from tests.support.real_time import wait_until
from tests.support.sim import sim_up
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import EVENTS, PODS

SHOP = Path(__file__).parents[3] / "examples" / "shop"


async def test_unschedulable_pod_gets_timeline_entry_and_event(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path) as cluster:
        container = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "9k"}}}
        meta = {"name": "huge", "namespace": "default"}
        body = {"metadata": meta, "spec": {"containers": [container]}}
        ref = PODS.ref("huge", "default")
        await cluster.api.create(ref, {"apiVersion": "v1", "kind": "Pod", **body})

        async def events() -> list[JSON]:
            all_events = await cluster.list_all(EVENTS)
            failed = (entry for entry in all_events if entry["reason"] == "FailedScheduling")
            # unmoor publishes its own event with this reason a moment after the scheduler.
            return [entry for entry in failed if entry["source"] != {"component": "unmoor"}]

        (event,) = await wait_until("an event", events)
        await cluster.stop()

    prefix = f"0/{len(cluster.up_event['nodes'])} nodes are available: "
    assert event["message"].startswith(prefix)
    assert event["involvedObject"]["name"] == "huge"
    assert (event["type"], event["source"]) == ("Warning", {"component": "default-scheduler"})
    messages = [text for text in cluster.messages_from("cluster") if "unschedulable" in text]
    assert messages == [f"pod default/huge is unschedulable: {event['message']}"]


async def test_launches_during_warmup_are_printed_after_startup(
    tmp_path: Path,
) -> None:
    """They have negative times."""
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path, f"--load={SHOP}") as cluster:
        await cluster.stop()

    assert cluster.up_event["event"] == "up"
    launches = [entry for entry in cluster.events if entry.get("is_purchase")]
    verbs = [entry["text"].partition(" ")[0] for entry in launches]
    assert (verbs.count("created"), verbs.count("launched")) == (9, 9)
    assert all(entry["at_s"] < 0 for entry in launches)
    assert [entry["time"] for entry in launches] == sorted(entry["time"] for entry in launches)
