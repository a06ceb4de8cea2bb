"""``unmoor sim cluster``: generates a cluster as manifests, for ``unmoor sim up --load``."""

from collections import Counter
from collections.abc import Sequence

import click
lazy from msgspec import structs

from unmoor.app.cli.options import CliCommand, output_option, print_yaml
from unmoor.errors import Failure
from unmoor.model.formatting import pluralize
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.cloud.catalog.instance_types import ec2_types
lazy from unmoor.model import names
lazy from unmoor.sim.clusters import generator, v1
lazy from unmoor.sim.clusters.objects import as_list
lazy from unmoor.sim.clusters.profile import (
    NODE_FEATURES,
    REALISTIC,
    ClusterFeature,
    ClusterProfile,
    hard_profile,
)
lazy from unmoor.sim.fixtures import Manifest

HELP = "help"
ONLY_KIND_SHARE = 0.3
"""The share of workloads or nodes that gets each constraint named by ``--only``."""
MAX_NODES = 5000
MAX_PODS = 100_000


@click.command(
    cls=CliCommand,
    short_help="Generate a synthetic cluster as manifests.",
    examples=(
        "unmoor sim cluster --api v1 --nodes 100 --seed 7 -o json > cluster.json",
        "unmoor sim cluster --api v1 --nodes 20 | unmoor sim up --mode standalone --load -",
        "unmoor sim cluster --api v1 --hard --only zone-spread,host-port --seed 3",
    ),
)
@click.option(
    "--api",
    type=click.Choice(("v1", "v1alpha5")),
    default="v1alpha5",
    show_default=True,
    help="Write NodePools and NodeClaims (v1), or Provisioners and Machines (v1alpha5).",
)
@click.option(
    "--nodes",
    type=click.IntRange(0, MAX_NODES),
    default=0,
    help=(
        "Number of nodes, not counting in-flight NodeClaims, which may register after loading. "
        "0: as many as the pods need, or 100."
    ),
)
@click.option(
    "--pods",
    type=click.IntRange(0, MAX_PODS),
    default=0,
    help="Number of pods, excluding DaemonSet pods. 0: enough to fill half of the capacity.",
)
@click.option("--seed", type=int, default=0, show_default=True, help="Random seed.")
@click.option(
    "--hard", is_flag=True, help="Generate a small cluster with many conflicting constraints."
)
@click.option(
    "--only",
    metavar="LIST",
    help=f"Use only these comma-separated kinds of constraints. `--only {HELP}` lists them.",
)
@output_option
def cluster(
    api: str, seed: int, *, hard: bool, only: str | None, output: str, **sizes: int
) -> None:
    """Generate a cluster and print it: pools, nodes, workloads, running and pending pods.

    Text output is YAML documents; JSON output is one List. The same seed gives identical output.
    `unmoor sim up` loads it unchanged with --load. `kubectl apply -f` also works, but the API
    server assigns new UIDs, so the workloads recreate their pods.
    """
    if only == HELP:
        _print_kinds()
        return
    profile = _apply_size(_build_profile(seed, _parse_kinds(only), is_hard=hard), **sizes)
    try:
        objects = generator.generate(profile, ec2_types())
    except ValueError as error:
        raise Failure(str(error)) from None
    if api == "v1":
        objects = tuple(v1.translate_cluster(objects, profile.cluster))
    claim_kind = "NodeClaim" if api == "v1" else "Machine"
    terminal.echo(f"unmoor: {_summarize(objects, claim_kind)}", err=True)
    object_list = as_list(objects)
    if output == "json":
        print_json(object_list)
    else:
        print_yaml(object_list["items"])


def _summarize(objects: Sequence[Manifest], claim_kind: str) -> str:
    kinds = Counter(ref.kind for ref, _ in objects)
    in_flight = sum(
        ref.kind == claim_kind and not (body.get("status") or {}).get("nodeName")
        for ref, body in objects
    )
    summary = f"generated {pluralize(kinds['Node'], 'node')} and {pluralize(kinds['Pod'], 'pod')}"
    if not in_flight:
        return summary
    claims = pluralize(in_flight, f"in-flight {claim_kind}")
    return f"{summary}, plus {claims} that may register after loading"


def _build_profile(seed: int, only: tuple[ClusterFeature, ...], *, is_hard: bool) -> ClusterProfile:
    if is_hard:
        return hard_profile(seed, *only)
    return ClusterProfile(
        seed=seed, shares=dict.fromkeys(only, ONLY_KIND_SHARE) if only else REALISTIC
    )


def _apply_size(profile: ClusterProfile, nodes: int, pods: int) -> ClusterProfile:
    sizes = {name: count for name, count in (("nodes", nodes), ("pods", pods)) if count}
    return structs.replace(profile, **sizes)


def _parse_kinds(value: str | None) -> tuple[ClusterFeature, ...]:
    selected = []
    for item in (value or "").split(","):
        name = item.strip()
        if not name:
            continue
        try:
            selected.append(ClusterFeature(name))
        except ValueError:
            suggestion = names.closest_match(name, tuple(ClusterFeature))
            hint = f"did you mean {suggestion}? See" if suggestion else "see"
            raise click.UsageError(
                f"--only: unknown kind {name!r}: {hint} `unmoor sim cluster --only {HELP}`"
            ) from None
    return tuple(selected)


def _print_kinds() -> None:
    for is_node_kind, title in ((False, "Workloads"), (True, "Nodes")):
        names = ", ".join(k for k in ClusterFeature if (k in NODE_FEATURES) == is_node_kind)
        terminal.echo(f"{title}: {names}")
