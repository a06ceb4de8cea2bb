"""``unmoor agent``: graceful node shutdown alongside a kubelet."""

import asyncio
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
import msgspec

from unmoor.app.cli.options import CliCommand, cluster_options, log_options, output_option
from unmoor.app.cli.run import PORT, validate_object_name
from unmoor.app.cli.service import ServiceOutput
from unmoor.app.cli.shutdown_options import config_options
from unmoor.errors import Failure
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json


def _validate_pod_name(_context: click.Context, _option: click.Parameter, value: str) -> str:
    if value and [bool(part) for part in value.split("/")] != [True, True]:
        raise click.BadParameter(f"invalid pod name {value!r}: expected NAMESPACE/NAME")
    return value


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor agent --config /etc/unmoor/agent.yaml --check-config",
        "unmoor agent --shutdown-grace-period 30s --shutdown-grace-period-critical-pods 10s",
        "unmoor agent --shutdown-grace-period-by-pod-priority 0=60,1000=120,100000=300",
    ),
)
@config_options
@click.option(
    "--check-config",
    is_flag=True,
    help=(
        "Show the phases, logind's limit and the pods whose grace period is shortened, without "
        "changing anything."
    ),
)
@click.option(
    "--uninstall",
    is_flag=True,
    help="Remove the logind drop-in, the state file and the agent's changes to the Node.",
)
@click.option(
    "--node-name",
    envvar="NODE_NAME",
    default=lambda: socket.gethostname().lower(),
    callback=validate_object_name,
    metavar="NAME",
    help="The name of this Node. Defaults to $NODE_NAME, then the host name.",
)
@click.option(
    "--own-pod",
    default="",
    callback=_validate_pod_name,
    metavar="NAMESPACE/NAME",
    help="The pod that the agent runs in, if any. It is never terminated.",
)
@click.option(
    "--host-root",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    default="/",
    show_default=True,
    help="The node's root file system, for logind's configuration and /var/lib/unmoor.",
)
@cluster_options
@click.option("--address", help="Listen on this address, instead of on 127.0.0.1 and ::1.")
@click.option(
    "--metrics-port",
    type=PORT,
    default=8002,
    show_default=True,
    help="Port for /metrics, /healthz and /readyz. 0 picks free ports and prints them.",
)
@log_options
@output_option
def agent(output: str, *, check_config: bool, uninstall: bool, **kwargs: Any) -> None:
    """Delay this node's shutdown and stop its pods first, lowest priority first.

    Runs on the node until SIGTERM or SIGINT, alongside a kubelet whose own graceful shutdown is
    disabled. A shutdown in progress is completed before exiting.
    """
    with _without_rich():
        from unmoor.app.agent import options, process, report  # noqa: PLC0415 - heavy
        from unmoor.app.operator import probes  # noqa: PLC0415 - heavy

    if check_config and uninstall:
        raise click.UsageError("--check-config and --uninstall are mutually exclusive")
    service = ServiceOutput(output, kwargs.pop("log_level"), kwargs.pop("log_format"))
    opts = options.AgentOptions(**kwargs)
    if uninstall:
        removed = asyncio.run(
            process.uninstall(opts, lambda text: terminal.echo(f"warning: {text}", err=True))
        )
        _print_result(output, {"removed": removed}, [f"removed {item}" for item in removed])
    elif check_config:
        result = asyncio.run(report.check_agent_config(opts, options.load_config(opts)))
        _print_result(output, msgspec.to_builtins(result), list(report.format_report(result)))
        raise click.exceptions.Exit(1 if result.errors else 0)
    else:
        with service.report_failure():
            parsed = options.load_config(opts)
            if parsed.errors:
                raise Failure(parsed.errors[0], (*parsed.errors[1:], *parsed.warnings))
            try:
                asyncio.run(process.run(opts, parsed, service.report_started))
            except probes.ListenError as error:
                raise Failure(str(error)) from None


@contextmanager
def _without_rich() -> Iterator[None]:
    """Stop structlog from importing rich, which it needs only for an unused renderer."""
    modules: dict[str, Any] = sys.modules
    modules.setdefault("rich", None)
    try:
        yield
    finally:
        if modules["rich"] is None:
            del modules["rich"]


def _print_result(output: str, document: object, lines: list[str]) -> None:
    if output == "json":
        print_json(document)
    else:
        terminal.echo("\n".join(lines))
