"""How long do explain and check take once a generated cluster is read? (a process of its own)

python -m tests.bench.explaining --nodes 5000 --pods 90000

Must not: let one explanation use what another has found out.
"""

from __future__ import annotations

import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.app.loopback import UNMOOR
from tests.bench.gauges import Stopwatch, print_measured
from unmoor.app.survey import from_files
from unmoor.app.survey.assembly import without_gc
from unmoor.lifecycle.checking import rules
from unmoor.lifecycle.explaining.focus import Focus
from unmoor.lifecycle.explaining.node import explain_in
from unmoor.model import kinds

SIMULATIONS = 3


def measured(nodes: int, pods: int) -> dict[str, float]:
    """The slowest of some nodes, with and without a simulation. DaemonSet pods come on top."""
    with TemporaryDirectory() as directory:
        file = Path(directory, "cluster.json")
        with file.open("wb") as out:
            call = ["sim", "cluster", f"--nodes={nodes}", f"--pods={pods}", "--output=json"]
            subprocess.run([UNMOOR, *call], stdout=out, check=True)
        watch = Stopwatch()
        survey = from_files([file])
    view = survey.store
    found = {"read_s": watch.cpu_s, "pods": len(view.all(kinds.PODS))}
    found["pending"] = len(view.pods_without_node())
    simulated = 0
    for node in view.sorted(kinds.NODES):
        with without_gc():  # as the command does
            watch = Stopwatch()
            look = Focus(view, survey.moment, [node])
            explain_in(look, node)
            name = "simulated_s" if look.is_simulated else "gates_only_s"
            found[name] = max(found.get(name, 0.0), watch.cpu_s)
        simulated += look.is_simulated
        if simulated == SIMULATIONS:
            break
    watch = Stopwatch()
    rules.findings(view, survey.moment)
    return found | {"check_s": watch.cpu_s}


if __name__ == "__main__":
    print_measured(measured)
