"""Checks that the eviction webhook makes other clients' drains as gentle as a rolling update.

The drainers are `kubectl drain`, `kubectl delete node`, Karpenter's own drift, a spot warning and
cluster-autoscaler. The exit code is 1 if a case fails.
"""

import argparse
import asyncio
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.promise import manifests, real, simulated
from tests.promise.drainers import (
    ACTORS,
    DrainerRun,
    RealDrainerRun,
    generate,
    generate_faults,
    judge_drainer,
)
from tests.promise.judge import Runs
from tests.promise.runs import SetupError
from tests.support.controlplane import binaries_or_skip
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NAMESPACE, NO_LEADER_ELECTION, karpenter_cluster
from tests.support.real_time import eventually
from unmoor.app.observability.logging import configure_logging
from unmoor.sim import virtual_time

PROGRAM = ".venv/bin/python -m tests.promise.webhook"
DRAWN = {"simulated": (6, 30), "sample": (2, 0), "real": (2, 0)}
"""How many ordinary cases are drawn for each drainer, and how many hard ones in all."""
PER_FAULT = {"simulated": 4, "sample": 1, "real": 0}
"""How many cases are drawn for each everyday fault."""
LEGEND = """\
AVAILABLE is the fewest pods that were available and reachable, and SECONDS is how long all pods
took to move, or - if they did not: in the rolling update / without the webhook / with it.
"""
ROW = "{:>4}  {:<34}  {:<13}  {:<9}  {:<14}  {}"


def run_simulated(cases):
    """Yield the number of each case with its runs, or with the error of one."""
    for number, case in cases.items():
        try:
            runs = [virtual_time.run(simulated.perform(case, a, DrainerRun)) for a in ACTORS]
        except ExceptionGroup as error:
            yield number, error
        else:
            yield number, Runs(*runs)


def run_real(cases):
    """The webhook sees every drain of the cluster, so the runs without it come first."""
    directory = Path(tempfile.mkdtemp(prefix="unmoor-promise-"))
    print(f"The logs are in {directory}, which is kept after a failure.", flush=True)
    results, errors = defaultdict(dict), {}
    options = {"type_names": manifests.TYPES, "feature_gates": real.FEATURE_GATES}
    # On a busy machine, Karpenter would lose its Lease and exit.
    with karpenter_cluster(directory, args=(NO_LEADER_ELECTION,), **options) as karpenter:
        kubectl = get_kubectl(karpenter.plane)

        async def perform(actors, cluster, number, case, _report):
            runs = [RealDrainerRun(cluster, case, a, f"case-{number}-{a}", kubectl) for a in actors]
            try:
                measurements = await asyncio.gather(*(run.perform() for run in runs))
            except (SetupError, ExceptionGroup) as error:
                errors[number] = error
            else:
                results[number].update(zip(actors, measurements, strict=True))

        # The first list of a new kind can get a 429, which kubectl retries.
        karpenter.plane.get("disruptions")
        asyncio.run(real.run_all(karpenter, cases, None, partial(perform, ACTORS[:2])))
        with run_webhook(karpenter.plane):
            asyncio.run(real.run_all(karpenter, cases, None, partial(perform, ACTORS[2:])))
    outcomes = {n: errors.get(n) or Runs(*(results[n][a] for a in ACTORS)) for n in cases}
    if not errors and not any(judge_drainer(cases[n], runs).faults for n, runs in outcomes.items()):
        shutil.rmtree(directory)
    return outcomes.items()


def get_kubectl(plane):
    flags = (f"--kubeconfig={plane.kubeconfig}", f"--cache-dir={plane.directory / 'kubectl-cache'}")
    return (binaries_or_skip() / "kubectl", *flags)


@contextmanager
def run_webhook(plane):
    log_file = plane.directory / "webhook.log"
    command = [
        *(UNMOOR, "run", "--mode=webhook", "--webhook-url=https://127.0.0.1", "--webhook-port=0"),
        *("--address=127.0.0.1", "--metrics-port=0", "--health-port=0"),
        *(f"--kubeconfig={plane.kubeconfig}", f"--namespace={NAMESPACE}"),
    ]

    def read_log():
        assert process.poll() is None, f"unmoor has exited; see {log_file}"
        return log_file.read_text()

    with log_file.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            eventually("reachable webhook", lambda: "the webhook is reachable" in read_log())
            yield
            read_log()
        finally:
            process.terminate()


def report(number, case, runs):
    """Print the case's row, and return its faults."""
    if isinstance(runs, Exception):
        while isinstance(runs, ExceptionGroup):
            runs = runs.exceptions[0]
        faults, exemptions, cells = [f"a run raised {runs!r}"], [], ("-", "-")
    else:
        verdict = judge_drainer(case, runs)
        faults, exemptions = verdict.faults, verdict.exemptions
        cells = (
            "/".join(str(run.fewest_available) for run in runs),
            "/".join(f"{run.duration_s:.0f}" if run.has_finished else "-" for run in runs),
        )
    outcome = ("FAILED" if faults else "ok") + (f" ({', '.join(exemptions)})" if exemptions else "")
    fault = f" ({case.fault})" if case.fault != "none" else ""
    workload = f"{case.kind} of {case.replicas}{fault}"
    print(ROW.format(number, workload, case.method, *cells, outcome), flush=True)
    for line in (*faults, case.describe()) if faults else ():
        print(f"{'':6}{line}", flush=True)
    return faults


def main(argv=None):
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="selects the cases (default: 1)")
    parser.add_argument("--case", type=int, nargs="+", metavar="N", help="run only these cases")
    parser.add_argument("--real", action="store_true", help="use real kubectl and real Karpenter")
    parser.add_argument("--sample", action="store_true", help="draw fewer cases, as CI does")
    args = parser.parse_args(argv)
    form = "real" if args.real else "simulated"
    size = "sample" if args.sample else form
    generated = (*generate(args.seed, *DRAWN[size]), *generate_faults(args.seed, PER_FAULT[size]))
    # Only the simulator can delay its ReplicaSet controller.
    possible = (case for case in generated if not (args.real and case.replica_set_delay_s))
    cases = dict(enumerate(possible, start=1))
    if unknown := [number for number in args.case or () if number not in cases]:
        parser.error(f"seed {args.seed} has no case {unknown[0]}: use 1 to {len(cases)}")
    cases = {number: cases[number] for number in args.case or cases}

    print(f"Seed {args.seed} runs other clients' drains on a {form} cluster.", LEGEND, sep="\n")
    outcomes = run_real(cases) if args.real else run_simulated(cases)
    print(ROW.format("CASE", "WORKLOAD", "DRAINER", "AVAILABLE", "SECONDS", "RESULT"))
    failed = [str(number) for number, runs in outcomes if report(number, cases[number], runs)]
    print(f"\n{len(failed)} of {len(cases)} cases failed.")
    if failed:
        flags = f"--seed {args.seed}{' --real' if args.real else ''}"
        flags += " --sample" if args.sample else ""
        print(f"rerun: {PROGRAM} {flags} --case {' '.join(failed)}")
    return 1 if failed else 0


if __name__ == "__main__":
    configure_logging(level="error", log_format="text")
    sys.exit(main())
