"""``unmoor adopt``: takes over the voluntary disruption of Karpenter's NodePools."""

from typing import Any

import click

from unmoor.app.cli.handover_options import HandoverOptions, handover_options, run_handover
from unmoor.app.cli.options import CliCommand
from unmoor.app.cli.source_options import settings_options


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor adopt nodepool/default --dry-run",
        "unmoor adopt nodepool/default nodepool/batch",
        "unmoor adopt --all -o json",
        "unmoor adopt nodepool/default --print-patch > patch.yaml",
    ),
)
@handover_options
@click.option("--force", is_flag=True, help="Adopt a pool although a difference is unsafe.")
@click.option(
    "--no-surge", is_flag=True, help="Evict pods without starting their replacements first."
)
@settings_options
def adopt(**kwargs: Any) -> None:
    """Hand the consolidation and drift of NodePools over from Karpenter to unmoor.

    First lists what would behave differently under unmoor, as `unmoor check` does. If a difference
    is unsafe, no pool is changed without --force. What you may not read is not checked. A taint and
    a NodeClaim are sent as server-side dry runs, to find admission policies that deny them.

    Adds a budget of 0, which stops Karpenter, and the annotation unmoor.dev/adopted, which tells
    unmoor to ignore that one budget. Your own budgets keep applying to unmoor. No node drifts.
    Karpenter still launches nodes, expires them and handles interruptions.

    If either change is reverted, the pool is no longer handed over, so use --print-patch if a
    GitOps tool owns the pool. --all skips static pools and the built-in pools of EKS Auto Mode.
    `unmoor release` undoes the handover.

    A newly adopted pool also gets the annotation unmoor.dev/surge-by-default. A Deployment that
    cannot spare a pod then starts the new one first, which also passes a PDB such as
    minAvailable: 1. The output lists the Deployments that depend on that, and the risks.
    """
    run_handover("adopt", HandoverOptions(**kwargs))
