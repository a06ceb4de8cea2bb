"""What does consolidation cost, and where does it end? Benchmarks and their goals.

Must not: judge, as in ``measuring``.
"""

from __future__ import annotations

from collections.abc import Iterator
from statistics import mean
from typing import Any

from tests.bench import agent, aws_terminations, catalogue, engine, interruption, zone
from tests.bench.measuring import GIB, Benchmark, Figure, Size, client

CLUSTERS = (100, 300, 1_000)
WAYS = {"ours": "our way", "plain": "the page's plain way"}
MINUTES = ("10", "20")
LONG_LIMIT_S = 10_800
CHURNED = 1_000
CHURN_MINUTES = 60
GOAL_OF_BOUND = 1.10
GOAL_MOVES = 1.2
PEER_MOVED_PER_USD = {100: 24.0, 300: 9.32, 1_000: 8.81}
"""Pods that Karpenter moved for each USD/h that it saved in twenty minutes, in clusters of such a
size: 606 for 25.24, 562 for 60.27 and 1,315 for 149.21.
"""
RECORDED = "Karpenter's cluster"
RECORDED_WAYS = {**WAYS, "eager": "our way, movedWorkloadRespect 0s"}
PEER_USD_PER_H, PEER_EVICTIONS, PEER_BOUND_USD_PER_H = 22.32, 606, 19.05
"""Karpenter on that cluster after twenty minutes (tests/data/README.md)."""


def looking(size: Size) -> dict[str, Any]:
    """A realistic cluster, of two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return client("tests.bench.looking", *sizes, limit_s=LONG_LIMIT_S)


def read_looking(raw: dict[str, Any]) -> Iterator[Figure]:
    """Looks of which nothing comes, and the search by itself."""
    yield Figure("a look of all methods, nothing to do", raw["cold_s"], "s", goal=5.0)
    after = "the same after 1 % of the pods have changed"
    yield Figure(after, raw["changed_s"] * 1e3, "ms", goal=200.0)
    yield Figure("the same when the search for several nodes is due", raw["rested_s"] * 1e3, "ms")
    yield Figure("pods that changed", raw["changed_pods"], "")
    yield Figure("the same again, nothing has changed", raw["same_s"] * 1e3, "ms")
    for what, words in (("cold", "candidates looked at"), ("changed", "after the change")):
        share = raw[f"{what}_coverage"] * 100
        yield Figure(f"{words}, share", share, "%", goal=100.0, is_most=False)
    yield Figure("candidates", raw["cold_eligible"], "")
    yield Figure("simulations of the first look", raw["cold_asked"], "")
    yield Figure("simulations after the change", raw["changed_asked"], "")
    yield Figure("the search for several nodes", raw["search_s"], "s", goal=5.0)
    yield Figure("nodes that it finds", raw["search_gone"], "")
    yield Figure("pods that it moves", raw["search_moved"], "")
    yield Figure("what that saves", raw["search_usd_per_h"], "USD/h")
    yield Figure("peak memory, the cluster included", raw["peak_mb"] / GIB, "GiB")
    yield Figure("longest pause of the event loop meanwhile", raw["pause_p100_ms"], "ms", goal=50.0)
    yield Figure("pause, 99.9 %", raw["pause_p99.9_ms"], "ms")
    yield Figure("pause, 99 %", raw["pause_p99_ms"], "ms")
    search = "longest search for garbage, by processor time"
    yield Figure(search, raw["longest_collection_ms"], "ms")
    yield Figure("longest pause beside a later look", raw["later_pause_p100_ms"], "ms", goal=50.0)
    yield Figure("longest search for garbage then", raw["later_longest_collection_ms"], "ms")


def convergence(size: Size) -> dict[str, Any]:
    """Clusters of three sizes, those that are no larger than what is measured."""
    wanted = [nodes for nodes in CLUSTERS if nodes <= size.nodes]
    return {
        str(nodes): client(
            "tests.bench.converging", "--nodes", str(nodes), "--pods", "0", limit_s=LONG_LIMIT_S
        )
        for nodes in wanted
    }


def read_convergence(raw: dict[str, Any]) -> Iterator[Figure]:
    """Both ways, beside the bound."""
    for nodes, ways in raw.items():
        yield from _before(nodes, ways["ours"], ways["ours"]["first_usd_per_h"])
        for way, words in WAYS.items():
            yield from _planned(f"{int(nodes):,} nodes, {words}", ways[way])


def _before(nodes: str, one: dict[str, Any], first: float) -> Iterator[Figure]:
    yield Figure(f"{int(nodes):,} nodes: price before", first, "USD/h")
    kept, bought = one["bound_kept_usd_per_h"], one["bound_usd_per_h"]
    yield Figure(f"{int(nodes):,} nodes: bound", bought, "USD/h")
    yield Figure(f"{int(nodes):,} nodes: bound of deleting alone", kept, "USD/h")


def _planned(name: str, one: dict[str, Any]) -> Iterator[Figure]:
    saved = one["first_usd_per_h"] - one["last_usd_per_h"]
    yield Figure(f"{name}: price after", one["last_usd_per_h"], "USD/h")
    yield Figure(f"{name}: times the bound", one["last_usd_per_h"] / one["bound_usd_per_h"], "")
    yield Figure(f"{name}: commands", one["commands"], "")
    yield Figure(f"{name}: machines bought", one["bought"], "")
    yield Figure(f"{name}: pods moved per USD/h saved", one["moves"] / max(saved, 1e-9), "")
    yield Figure(f"{name}: longest look", one["worst_s"], "s")


def living(size: Size) -> dict[str, Any]:
    """The same clusters in virtual time; the largest one our way alone."""
    found: dict[str, Any] = {}
    for nodes in (one for one in CLUSTERS if one <= size.nodes):
        ways = [*WAYS] if nodes < max(CLUSTERS) else ["ours"]
        asked = ("tests.bench.living", "--nodes", str(nodes), "--minutes", MINUTES[-1], "--way")
        found[str(nodes)] = {way: client(*asked, way, limit_s=LONG_LIMIT_S) for way in ways}
    if found:
        same = ("tests.bench.living", "--recorded", "--at-once", "--minutes", MINUTES[-1], "--way")
        found[RECORDED] = {way: client(*same, way, limit_s=LONG_LIMIT_S) for way in RECORDED_WAYS}
    return found


def read_living(raw: dict[str, Any]) -> Iterator[Figure]:
    """Both ways, beside the bound and the peer."""
    for nodes, ways in raw.items():
        if nodes == RECORDED:
            yield from _recorded(ways)
            continue
        yield from _before(nodes, ways["ours"], ways["ours"]["prices"]["0"])
        for way, one in ways.items():
            yield from _lived(int(nodes), way, one)


def _recorded(ways: dict[str, Any]) -> Iterator[Figure]:
    """The one cluster on which both were measured."""
    first, after = ways["ours"]["prices"]["0"], f"price after {MINUTES[-1]} minutes"
    yield Figure(f"{RECORDED}: price before", first, "USD/h")
    yield Figure(f"{RECORDED}: bound", ways["ours"]["bound_usd_per_h"], "USD/h")
    yield Figure(f"{RECORDED}, Karpenter: bound of its run", PEER_BOUND_USD_PER_H, "USD/h")
    yield Figure(f"{RECORDED}, Karpenter: {after}", PEER_USD_PER_H, "USD/h")
    yield Figure(f"{RECORDED}, Karpenter: evictions", PEER_EVICTIONS, "")
    for way, one in ways.items():
        name, last = f"{RECORDED}, {RECORDED_WAYS[way]}", one["prices"][MINUTES[-1]]
        figures = (
            (after, last, "USD/h", PEER_USD_PER_H),
            ("evictions", one["moves"], "", PEER_EVICTIONS),
            (
                "moves per USD/h saved",
                one["moves"] / max(first - last, 1e-9),
                "",
                PEER_MOVED_PER_USD[100],
            ),
            ("moves per moved pod", one["moves"] / max(one["moved_pods"], 1), "", GOAL_MOVES),
            ("commands", one["commands"], "", None),
            ("unplanned machines", one["unplanned_machines"], "", 0.0),
        )
        for what, value, unit, goal in figures:
            yield Figure(f"{name}: {what}", value, unit, goal=goal if way == "ours" else None)


def _lived(nodes: int, way: str, one: dict[str, Any]) -> Iterator[Figure]:
    """The goals are ours; a hundred nodes are too few for one of the price."""
    name, is_ours = f"{nodes:,} nodes, {WAYS[way]}", way == "ours"
    prices, bound = one["prices"], one["bound_usd_per_h"]
    goal = GOAL_OF_BOUND if is_ours and nodes > min(CLUSTERS) else None
    for minute in MINUTES:
        yield Figure(f"{name}: price after {minute} minutes", prices[minute], "USD/h")
    share = prices[MINUTES[0]] / bound
    yield Figure(f"{name}: times the bound after {MINUTES[0]}", share, "", goal=goal)
    share = prices[MINUTES[0]] / one["bound_kept_usd_per_h"]
    yield Figure(f"{name}: times that of deleting alone", share, "")
    yield Figure(f"{name}: commands", one["commands"], "")
    yield Figure(f"{name}: moved pods", one["moved_pods"], "")
    moves = one["moves"] / max(one["moved_pods"], 1)
    yield Figure(f"{name}: moves per moved pod", moves, "", goal=GOAL_MOVES if is_ours else None)
    per_usd = one["moves"] / max(prices["0"] - prices[MINUTES[-1]], 1e-9)
    goal = PEER_MOVED_PER_USD[nodes] if is_ours else None
    yield Figure(f"{name}: moves per USD/h saved", per_usd, "", goal=goal)
    yield Figure(f"{name}: planned machines", one["planned_machines"], "")
    goal = 0.0 if is_ours else None
    yield Figure(f"{name}: unplanned machines", one["unplanned_machines"], "", goal=goal)
    yield Figure(f"{name}: waited for a place, pod seconds", one["pending_pod_s"], "")
    yield Figure(f"{name}: processor time", one["cpu_s"], "s")


def churning(size: Size) -> dict[str, Any]:
    """One run, with a row for each minute."""
    asked = ("--nodes", str(min(size.nodes, CHURNED)), "--minutes", str(CHURN_MINUTES))
    return client("tests.bench.churning", *asked, limit_s=LONG_LIMIT_S)


def read_churning(raw: dict[str, Any]) -> Iterator[Figure]:
    """The first minute is consolidation's; what comes after it is the churn's."""
    first, *run = raw["rows"]
    yield Figure("simulated time", raw["minutes"], "min")
    yield Figure("pods that come and go", raw["deleted"] / raw["minutes"] / 60, "/s")
    whole, ours = (mean(one[what] for one in run) for what in ("cpu_s", "unmoor_cpu_s"))
    yield Figure("unmoor's processor time, the first minute", first["unmoor_cpu_s"], "s")
    yield Figure("unmoor's processor time for a minute, then", ours, "s")
    yield Figure("the simulated cluster's", whole - ours, "s")
    yield Figure("steps a minute", mean(one["steps"] for one in run), "")
    yield Figure("API calls, the first minute", first["calls"], "")
    yield Figure("API calls a minute, then", mean(one["calls"] for one in run), "")
    for quarter in range(1, 5):
        minute = max(raw["minutes"] * quarter // 4, 1)
        yield Figure(f"memory after {minute} minutes", raw["rows"][minute - 1]["memory_mb"], "MB")
    yield Figure("Events that the server holds at the end", run[-1]["events"], "")
    yield Figure("nodes, the second minute", run[0]["nodes"], "")
    yield Figure("nodes, the last minute", run[-1]["nodes"], "")
    yield Figure("steps that crashed", len(raw["crashes"]), "", goal=0.0)


def planning(size: Size) -> dict[str, Any]:
    """A dump with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return client("tests.bench.planning", *sizes, limit_s=LONG_LIMIT_S)


def read_planning(raw: dict[str, Any]) -> Iterator[Figure]:
    """Time and memory."""
    yield Figure("size of the file", raw["file_mb"], "MB")
    yield Figure("objects left out", raw["left_out"], "", goal=0.0)
    yield Figure("reading", raw["read_s"], "s", goal=15.0)
    yield Figure("until the first command", raw["first_s"], "s", goal=30.0)
    yield Figure("until the first command that moves pods", raw["moving_s"], "s")
    yield Figure("the whole plan", raw["whole_s"], "s")
    yield Figure("its commands", raw["commands"], "")
    yield Figure("peak memory", raw["peak_mb"] / GIB, "GiB", goal=3.0)
    yield Figure("explain a protected node, after reading", raw["blocked_s"], "s", goal=1.0)
    yield Figure("explain a node whose pods are placed", raw["simulated_s"], "s", goal=1.0)
    yield Figure("all of `unmoor plan` at 300 nodes", raw["small_s"], "s", goal=2.0)


BENCHMARKS = (
    *engine.BENCHMARKS,
    agent.BENCHMARK,
    Benchmark(
        "consolidation",
        "A look of all methods",
        "A realistic cluster of 5,000 nodes and 100,000 pods. First the search for several nodes, "
        "with what it finds. Then whole looks of which nothing comes: every question is answered, "
        "but each answer is taken for a no, so that every node is looked at; from scratch, again, "
        "and after one pod in a hundred has changed, of which every second one is another one on "
        "another node. By processor time. Pauses are those of an event loop that does nothing "
        "else, while a first look goes on beside it on a thread.",
        looking,
        read_looking,
    ),
    Benchmark(
        "convergence",
        "What consolidation plans",
        "Generated clusters at about 60 % of their requests, with constraints of pods, of which "
        "every node may go. Command by command, until nothing more pays; what is planned is what "
        "happens, and no time passes, so what was moved lately does not count; 60 commands at "
        "most. The page's plain way is the bisection over its order, then single nodes, whatever "
        "it saves. The bound is a linear program by the same rules: which nodes may go, what may "
        "be bought at its cheapest offering, less what DaemonSets take, and for no spot node; pods "
        "only where their selectors, taints and volumes let them; but pods are a liquid and nodes "
        "divisible, and what pods say of each other is left aside. The other bound buys nothing.",
        convergence,
        read_convergence,
    ),
    Benchmark(
        "living",
        "Where consolidation is after some minutes",
        "The same clusters in virtual time, with the whole of `unmoor run`, beside the same "
        "bounds: machines boot, pods stop and start, and the scheduler spreads as kube-scheduler "
        "does. A moved pod is one that was there at first and was evicted; who came in its stead "
        "and was evicted is one more move. An unplanned machine is one that was bought for pods "
        "that found no place. Goals for moves by what they save are what Karpenter took in twenty "
        "minutes, measured once on a real control plane, in other clusters of such a size. The "
        "processor time is that of the whole simulated cluster. The largest cluster goes our way "
        "alone, to save minutes. Karpenter's cluster is a dump of the 103 nodes on which it was "
        "measured; as in that run, machines and pods start and stop at once there.",
        living,
        read_living,
    ),
    Benchmark(
        "churning",
        "An hour of `unmoor run`",
        "A realistic cluster of 1,000 nodes in virtual time; ten pods a second are deleted, their "
        "workloads make others, the scheduler finds these places. The first minute has the first "
        "consolidations. Cluster and unmoor are one process. Processor time is attributed by "
        "sampling; unmoor's includes decoding what it watches, but no HTTP. Memory is that of "
        "both; the server keeps two minutes of history at most, and every Event.",
        churning,
        read_churning,
    ),
    Benchmark(
        "planning",
        "A plan from a dump",
        "5,000 nodes and 100,000 pods with managed fields, as one indented JSON List. By "
        "processor time, from the opening of the file.",
        planning,
        read_planning,
    ),
    zone.BENCHMARK,
    interruption.BENCHMARK,
    aws_terminations.BENCHMARK,
    catalogue.BENCHMARK,
)
"""All of them, in the order of the page."""
