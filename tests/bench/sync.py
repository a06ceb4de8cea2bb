"""A client that measures the initial list of a large cluster.

python -m tests.bench.sync --url http://127.0.0.1:1234
"""

import argparse
import asyncio
import json
import random

from tests.bench.instruments import TICK_S, LoopLatency, Stopwatch, memory_mb
from unmoor.kube.client import KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.gc_tuning import pause_gc_until_synced


async def measure(url: str) -> dict[str, float]:
    """List nodes and pods into an indexed store, and return the measurements."""
    clock = SystemClock()
    config = RestConfig(server=url)
    store = Store()
    before_mb = memory_mb("VmRSS")
    async with (
        KubeApi(config, clock=clock, random=random.Random(1)) as api,
        LoopLatency() as pauses,
    ):
        informer = Informer(api, store, clock, jitter=random.Random(1).random)
        watch = Stopwatch()
        informer_task = asyncio.create_task(informer.run((NODES, PODS)))
        await pause_gc_until_synced(informer)
        figures = {"wall_s": watch.wall_s, "cpu_s": watch.cpu_s}
        await asyncio.sleep(2 * TICK_S)  # record the last batch's pause
        informer_task.cancel()
    return (
        figures
        | {
            "pods": len(store.all(PODS)),
            "nodes": len(store.all(NODES)),
            "before_mb": before_mb,
            "peak_mb": memory_mb(),
            "after_mb": memory_mb("VmRSS"),
        }
        | pauses.percentiles_ms()
    )


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--url", required=True)
    args = parser.parse_args()
    print(json.dumps(asyncio.run(measure(args.url))))


if __name__ == "__main__":
    main()
