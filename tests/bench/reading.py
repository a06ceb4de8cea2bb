"""How long does it take to read the dump of a large cluster? (a process of its own)

python -m tests.bench.reading --nodes 5000 --pods 100000

Must not: count the time or memory that writing the dump takes.
"""

from __future__ import annotations

from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from tests.bench.cluster import Cluster
from tests.bench.gauges import Stopwatch, memory_mb, print_measured
from unmoor.app.survey import from_files
from unmoor.model import kinds


def write(file: Path, nodes: int, pods: int) -> None:
    """One indented List of all kinds."""
    cluster, separator = Cluster(nodes, pods), b""
    with file.open("wb") as out:
        out.write(b'{"apiVersion": "v1", "items": [\n')
        for kind in kinds.KINDS.values():
            head = f'{{"apiVersion":"{kind.api_version}","kind":"{kind.kind}",'.encode()
            for item in cluster.items(kind):
                out.write(separator + msgspec.json.format(head + item[1:], indent=1))
                separator = b",\n"
        out.write(b'], "kind": "List"}\n')


def measured(nodes: int, pods: int) -> dict[str, float]:
    """From the file to a store with its indexes."""
    with TemporaryDirectory() as directory:
        file = Path(directory, "cluster.json")
        with ProcessPoolExecutor(1) as writer:
            writer.submit(write, file, nodes, pods).result()
        watch = Stopwatch()
        survey = from_files([file])
        return {
            "cpu_s": watch.cpu_s,
            "wall_s": watch.wall_s,
            "peak_mb": memory_mb(),
            "after_mb": memory_mb("VmRSS"),
            "file_mb": file.stat().st_size / 1e6,
            "pods": len(survey.store.all(kinds.PODS)),
            "left_out": len(survey.left_out),
        }


if __name__ == "__main__":
    print_measured(measured)
