"""Runs a batch of cases under real Karpenter, and on a copy under unmoor beside real Karpenter."""

import asyncio
import fcntl
import json
import re
import shutil
import subprocess
import tempfile
from collections import Counter, deque
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from itertools import count, cycle
from pathlib import Path

import aiohttp

from tests.support.e2e.beside import Beside
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NO_LEADER_ELECTION, Karpenter, karpenter_cluster, node_pool
from tests.support.e2e.random_clusters.generator import CLOSED, Case, build_shared_objects
from tests.support.e2e.random_clusters.outcome import CaseWatcher, Outcome
from tests.support.e2e.watching import watch
from tests.support.real_time import wait_until
from unmoor.model import kinds, names
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError

WATCHED = (kinds.NODES, kinds.NODE_CLAIMS, kinds.NODE_POOLS, kinds.PODS, kinds.DISRUPTIONS)
UNUSED_POOL = "unused"
POLL_S = 3.0
TIMEOUT_S = 1800.0
QUIET_S = 22.0
"""Karpenter leaves a node alone for 20 s after it has planned a pod onto it."""
STUCK_S = 120.0
"""A case in which nothing has changed for this long counts as quiet, whatever is unfinished."""
MAX_ROUNDS = 5
MAX_REMOVED_NODES = 25
"""A controller that removes more nodes of a small case is going round in circles."""
_PASS_METRIC = re.compile(
    # A literal prefix is found much faster in the long page than the start of a line.
    r"\nkarpenter_voluntary_disruption_(decision_evaluation_duration_seconds_count|decisions_total)"
    r'\{[^}]*consolidation_type="single"[^}]*\} (\d+)',
)


class RealCase(CaseWatcher):
    """A case on a real control plane, in which disruption can be allowed and held."""

    def __init__(self, store, api, case: Case) -> None:
        super().__init__(store, case)
        self.case, self._api, self._clock = case, api, SystemClock()
        self._removed_nodes = 0
        self.note_change()

    def note_change(self) -> None:
        self._changed_at = self._clock.now().mono

    def _on_change(self, kind, old, new) -> None:
        super()._on_change(kind, old, new)
        if self.owns(new or old) and _get_state(kind, old) != _get_state(kind, new):
            self.note_change()
            self._removed_nodes += kind == kinds.NODES.kind and new is None

    @property
    def is_looping(self) -> bool:
        return self._removed_nodes > MAX_REMOVED_NODES * self.case.scale

    @property
    def is_quiet(self) -> bool:
        is_busy = any(c.is_deleting or not c.is_initialized for c in self.list(kinds.NODE_CLAIMS))
        is_busy |= any(pod.is_deleting or not pod.is_ready for pod in self.list(kinds.PODS))
        return self._clock.now().mono - self._changed_at > (STUCK_S if is_busy else QUIET_S)

    async def open_budgets(self) -> None:
        for name in self.case.pools:
            ref = kinds.NODE_POOLS.ref(name)
            budgets = (await self._api.get(ref))["spec"]["disruption"]["budgets"]
            own = [budget for budget in budgets if budget != CLOSED]
            await self._api.patch(ref, {"spec": {"disruption": {"budgets": own}}})

    async def protect_nodes(self, *, is_protected: bool) -> None:
        value = names.TRUE if is_protected else None
        patch = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: value}}}

        async def annotate(node) -> None:
            try:
                await self._api.patch(ref := kinds.object_ref(node), patch)
            except ApiError as error:
                if not error.is_not_found(ref):
                    raise

        nodes = self.list(kinds.NODES)
        others = (n for n in nodes if n.metadata.annotations.get(names.DO_NOT_DISRUPT) != value)
        await asyncio.gather(*map(annotate, others))

    def finish(self) -> Outcome:
        is_draining = any(claim.is_deleting for claim in self.list(kinds.NODE_CLAIMS))
        return self.get_outcome(is_settled=not (self.is_looping or is_draining))


def _get_state(kind, obj):
    """Return what must not change in a case that is at rest."""
    if obj is None:
        return None
    if kind == kinds.NODES.kind:
        return obj.is_deleting, obj.spec.taints
    if kind == kinds.PODS.kind:
        return obj.is_deleting, obj.is_ready
    return obj.is_deleting


@asynccontextmanager
async def _watch_cases(karpenter: Karpenter, cases):
    async with AsyncExitStack() as stack:
        store = Store()
        api = await watch(stack, karpenter.plane, store, WATCHED)
        yield store, api, [RealCase(store, api, case) for case in cases]


async def _until(karpenter: Karpenter, is_done) -> None:
    def checked():
        assert karpenter.process.poll() is None, f"Karpenter exited; see {karpenter.log_file}"
        return is_done()

    await wait_until("the clusters are at rest", checked, timeout_s=TIMEOUT_S, poll_s=POLL_S)


@contextmanager
def run_cluster(directory: Path, cases, database: Path | None = None):
    """The cases of a batch have the same feature gates. A busy machine would lose the Lease."""
    directory.mkdir(parents=True)
    args = (NO_LEADER_ELECTION, "--disable-cluster-state-observability")
    args += (f"--feature-gates={_get_gates(cases)}",)
    with ExitStack() as stack:
        # API servers that start together on a small machine are not ready in time.
        with (Path(tempfile.gettempdir()) / "unmoor-random-clusters.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            cluster = karpenter_cluster(directory, args=args, database=database)
            karpenter = stack.enter_context(cluster)
        yield karpenter


def _get_gates(cases) -> str:
    return f"NodeOverlay=true,SpotToSpotConsolidation={str(cases[0].spot_to_spot).lower()}"


async def provision(karpenter: Karpenter, cases) -> dict[int, Outcome]:
    """Create the cases, let Karpenter provision them, and apply their changes."""
    plane = karpenter.plane
    plane.create(*build_shared_objects(_get_gates(cases)))
    before = [obj for case in cases for obj in case.before]
    workloads = [obj for obj in before if "replicas" in obj.get("spec", ())]
    _apply(karpenter, [obj for obj in before if obj not in workloads])
    karpenter.wait("nodepools", "--all", "--for=condition=Ready")
    for manifests in (workloads, [obj for case in cases for obj in case.after]):
        _apply(karpenter, manifests)
        async with _watch_cases(karpenter, cases) as (_, _, watched):
            await _until(karpenter, lambda: all(case.is_quiet for case in watched))
    return {case.case.seed: case.finish() for case in watched}


def _apply(karpenter: Karpenter, manifests) -> None:
    body = json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
    args = ("apply", "--server-side", "--force-conflicts", "--validate=false", "--filename=-")
    karpenter.plane.kubectl(*args, input=body, timeout_s=600)


def dump(karpenter: Karpenter) -> bytes:
    command = [UNMOOR, "dump", f"--kubeconfig={karpenter.plane.kubeconfig}"]
    return subprocess.run(command, capture_output=True, check=True).stdout


def copy_database(karpenter: Karpenter, database: Path) -> None:
    karpenter.plane.stop_component("etcd")
    shutil.copytree(karpenter.plane.directory / "etcd", database)
    karpenter.plane.start_component("etcd")


async def run_karpenter(karpenter: Karpenter, cases) -> dict[int, Outcome]:
    """Let Karpenter disrupt one case at a time, until a pass over it at rest finds nothing.

    Karpenter merges only nodes that are next to each other in its order of all candidates, so it
    would miss merges if several cases were open. The cases are switched in the ten seconds that
    it sleeps after an empty pass. Annotations hold the others: a pool whose budget has just
    changed is briefly not ready, and Karpenter would launch into another one.
    """
    outcomes, weights = {}, cycle(range(1, 101))
    _apply(karpenter, [node_pool(UNUSED_POOL)])
    async with _watch_cases(karpenter, cases) as (_, api, watched):

        async def protect_all(but: RealCase | None = None) -> None:
            for case in watched:
                await case.protect_nodes(is_protected=case is not but)

        async def run_passes(case: RealCase | None = None) -> bool:
            async def gives_up() -> bool:
                await protect_all(but=case)  # Replacements register after their case's turn.
                return bool(case and case.is_looping)

            await protect_all(but=case)
            # Karpenter repeats a search that found nothing only if a pool or a pod has changed.
            await api.patch(kinds.NODE_POOLS.ref(UNUSED_POOL), {"spec": {"weight": next(weights)}})
            return await wait_for_empty_pass(karpenter, gives_up)

        await protect_all()
        await run_passes()
        for case in watched:
            await case.open_budgets()
            case.note_change()
        queue, is_sleeping = deque(watched), False
        while queue:
            case = next((case for case in queue if case.is_quiet), None)
            if case is None or not is_sleeping:
                is_sleeping = await run_passes()
                continue
            queue.remove(case)
            is_sleeping = await run_passes(case)
            if case.is_quiet:  # That pass may have begun before Karpenter saw the case open.
                is_sleeping = await run_passes(case)
            if case.is_quiet or case.is_looping:
                outcomes[case.case.seed] = case.finish()
            else:
                queue.append(case)
    return outcomes


async def wait_for_empty_pass(karpenter: Karpenter, gives_up) -> bool:
    """Single-node consolidation is the last method, so a pass is empty if that finds nothing."""

    async def count_empty_passes() -> int:
        async with session.get(f"http://127.0.0.1:{karpenter.metrics_port}/metrics") as response:
            totals = Counter()
            for metric, value in _PASS_METRIC.findall(await response.text()):
                totals[metric] += int(value)
        return totals["decision_evaluation_duration_seconds_count"] - totals["decisions_total"]

    headers = {"Accept-Encoding": "identity"}  # Compression would cost more than the pass.
    async with aiohttp.ClientSession(headers=headers) as session, asyncio.timeout(TIMEOUT_S):
        first = await count_empty_passes()
        while not await gives_up():
            await asyncio.sleep(POLL_S)
            if await count_empty_passes() > first:
                return True
    return False


def adopt(beside: Beside, *, surges: bool) -> dict[str, list[dict]]:
    """Adopt every pool, and return the differences that this names for each."""
    flags = () if surges else ("--no-surge",)
    pools = json.loads(beside.cli("adopt", "--all", "--force", *flags, "-ojson"))["nodepools"]
    return {pool["name"]: pool["differences"] for pool in pools}


async def run_unmoor(beside: Beside, cases) -> dict[int, Outcome]:
    """Open the budgets of all cases, and wait until unmoor has nothing left to do.

    unmoor waits for hours before it moves a pod again for a small saving. It reads the first
    move from the finished Disruptions, so deleting them simulates the end of that wait.
    """
    karpenter = beside.karpenter
    async with _watch_cases(karpenter, cases) as (store, api, watched):

        def is_at_rest() -> bool:
            assert beside.process.poll() is None, beside.log_tail()
            return all(case.is_quiet or case.is_looping for case in watched)

        for case in watched:
            await case.open_budgets()
        for attempt in count(1):
            for case in watched:
                case.note_change()
            await _until(karpenter, is_at_rest)
            finished = [c for c in store.sorted(kinds.DISRUPTIONS) if c.is_finished]
            if attempt == MAX_ROUNDS or not finished:
                break
            for command in finished:
                await api.delete(kinds.object_ref(command))
        return {case.case.seed: case.finish() for case in watched}
