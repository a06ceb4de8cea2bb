"""The command line. Each command lives in a module of its own.

To keep ``unmoor --help`` fast, a command's module is imported only when the command is used.
"""

# ruff: noqa: E402 - signals must be handled before anything slow is imported

import sys

from unmoor.app import startup

startup.begin(sys.argv)

import importlib
import os
from typing import Any
lazy from difflib import get_close_matches

import click
lazy from click.shell_completion import CompletionItem

from unmoor import __version__
from unmoor.app.cli.arguments import normalize_arguments, report_usage_errors
from unmoor.app.cli.options import EXIT_CODES, handle_expected_errors

__all__ = ["main"]

COMMANDS = {
    "impact": "Show what draining nodes would hurt, and how long it would take.",
    "plan": "Show which nodes can be removed, the savings and the blockers.",
    "run": "Run the controller, beside Karpenter or in its place.",
    "adopt": "Take over the disruption of NodePools from Karpenter.",
    "release": "Hand the disruption of NodePools back to Karpenter.",
    "status": "Show what unmoor is doing, and why nothing is happening.",
    "pause": "Stop the disruption of a pool or of all, as during an incident.",
    "resume": "End a pause, and show what still holds disruption.",
    "rollout": "Follow the replacement of drifted nodes, or end its halt.",
    "dump": "Save a cluster to a small file, optionally anonymized.",
    "explain": "Say why a node stays, a drain hangs, or a pod moved or is Pending.",
    "check": "Find configuration that blocks or harms node disruption.",
    "history": "List past commands with their savings, or the pods that moved.",
    "report": "Compare cost, evictions and downtime before and after adoption.",
    "drain": "Drain or patch nodes of any cluster, keeping workloads available.",
    "replace": "Ask the controller to replace a node, with every protection.",
    "rescue": "Fail over the pods and volumes of a powered-off node.",
    "power": "Show the power state that a fencing plug-in reports.",
    "apply": "Execute a saved plan, validating each command first.",
    "agent": "Run the graceful node shutdown agent on a node.",
    "sim": "Compare unmoor with Karpenter in a replay, or simulate a cluster.",
    "demo": "Watch unmoor disrupt nodes in a simulated cluster.",
    "crds": "Print the CustomResourceDefinitions that unmoor needs.",
    "infra": "Print the cloud resources that the controller needs.",
    "uninstall": "Clean up after the controller, leaving every node running.",
    "completion": "Print the completion script for bash, zsh or fish.",
    "version": "Print the version.",
}
"""Summaries for the overview and completion. A command is ``unmoor.app.cli.<name>.<name>``."""
_EVERYDAY_COMMANDS = {
    "Evaluate a cluster": ("plan", "explain", "check", "impact", "dump", "sim"),
    "Run unmoor and adopt NodePools": ("run", "adopt", "history", "report", "release"),
    "Control disruption": ("status", "pause", "resume", "rollout", "replace", "drain"),
}
_OTHER_COMMANDS = {
    "Installation": ("crds", "infra", "uninstall"),
    "Node shutdowns": ("agent", "rescue", "power"),
    "Tools": ("apply", "completion", "demo", "version"),
}
"""The overview lists these without their summaries, so that it fits a terminal of 80 by 40."""
_SIMULATOR_COMMANDS = frozenset({"demo", "sim"})
"""These are in ``unmoor.sim.cli`` instead, so that no other command imports the simulator."""


class _LazyGroup(click.Group):
    """A group that imports commands on demand."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        del ctx
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        del ctx
        if cmd_name not in COMMANDS:
            return None
        package = "unmoor.sim.cli" if cmd_name in _SIMULATOR_COMMANDS else "unmoor.app.cli"
        module = importlib.import_module(f"{package}.{cmd_name}")
        command: click.Command = getattr(module, cmd_name)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve the command, suggesting the closest match for a typo."""
        if args[0] not in COMMANDS:
            matches = get_close_matches(args[0], COMMANDS, n=1)
            if matches:
                ctx.fail(f"No such command {args[0]!r}. Did you mean {matches[0]!r}?")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands in groups, without importing them."""
        del ctx
        width = max(len(name) for names in _EVERYDAY_COMMANDS.values() for name in names)
        for title, names in _EVERYDAY_COMMANDS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), COMMANDS[name]) for name in names])
        with formatter.section("Other commands"):
            formatter.write_dl(
                [(f"{title}:", ", ".join(names)) for title, names in _OTHER_COMMANDS.items()]
            )

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a command name without importing the commands."""
        matches = [name for name in COMMANDS if name.startswith(incomplete)]
        options = click.Command.shell_complete(self, ctx, incomplete)
        return [*(CompletionItem(name, help=COMMANDS[name]) for name in matches), *options]

    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,
    ) -> click.Context:
        """Parse the arguments. Help is printed here, which can fail on a full disk."""
        args = normalize_arguments(args)
        with handle_expected_errors(), report_usage_errors(args):
            ctx = super().make_context(info_name, list(args), parent, **extra)
        ctx.meta[__name__] = args
        return ctx

    def invoke(self, ctx: click.Context) -> object:
        """Run a command, reporting expected errors in one line."""
        with handle_expected_errors(), report_usage_errors(ctx.meta[__name__]):
            return super().invoke(ctx)


@click.command(
    cls=_LazyGroup,
    epilog=EXIT_CODES,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(__version__, message="unmoor %(version)s")
def main() -> None:
    """Remove and replace Kubernetes nodes safely, and only when it is worthwhile.

    Without a cluster, try `unmoor impact --sample`. Each command has --help.
    """
    # numpy would start a busy-waiting thread per core, and unmoor multiplies no matrices.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
