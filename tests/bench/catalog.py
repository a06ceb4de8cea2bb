"""Times the sample plan with the simulated cloud's instance types and with all of EC2's."""

import gzip
import json
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

from tests.bench.harness import ROOT, Benchmark, Figure
from unmoor.model import names

SAMPLE = ROOT / "examples/sample-cluster.json.gz"
ROUNDS = 3


def plan_cpu_s(catalog, dump):
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [sys.executable, "-m", __name__, catalog, str(dump)]
    subprocess.run(command, cwd=ROOT, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def write_open_pools(path):
    """The sample's pools list a few types each; without the lists they allow all c, m and r."""
    dump = json.loads(gzip.decompress(SAMPLE.read_bytes()))
    for spec in (item["spec"] for item in dump["items"] if item["kind"] == "Provisioner"):
        spec["requirements"] = [
            term for term in spec["requirements"] if term["key"] != names.INSTANCE_TYPE
        ]
    path.write_text(json.dumps(dump))
    return path


def compare(dump):
    rounds = [[plan_cpu_s(name, dump) for name in ("subset", "full")] for _ in range(ROUNDS)]
    return [median(times) for times in zip(*rounds, strict=True)]


def run(_size):
    with tempfile.TemporaryDirectory() as directory:
        open_pools = write_open_pools(Path(directory) / "open.json")
        return {"sample": compare(SAMPLE), "open pools": compare(open_pools)}


def read(raw):
    for name, (subset_s, full_s) in raw.items():
        yield Figure(f"{name}: 355 types", subset_s, "s")
        yield Figure(f"{name}: 1,340 types", full_s, "s")
        yield Figure(f"{name}: ratio", full_s / subset_s, "", goal=1.3)


BENCHMARK = Benchmark(
    "catalog",
    "Instance catalog",
    "`unmoor plan` on the 60-node sample, 1,340 types against 355. Open pools allow every c, m and "
    "r type.",
    run,
    read,
)

if __name__ == "__main__":
    from unmoor.app.cli import main
    from unmoor.cloud.catalog import instance_types

    if sys.argv[1] == "full":
        instance_types.ec2_types = (
            instance_types.all_ec2_types
        )  # The sample is a simulated cluster.
    sys.argv[1:] = ["plan", "--from", sys.argv[2]]
    main()
