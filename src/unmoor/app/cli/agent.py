"""``unmoor agent``: graceful node shutdown beside a kubelet.

Must not: assemble anything itself (``app.agent``).
"""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
import msgspec

from unmoor.app.cli.command import (
    Command,
    Failure,
    cluster_options,
    log_options,
    output_option,
    print_json,
)
from unmoor.app.cli.run import PORT, object_name, print_ports
from unmoor.app.cli.shutdown_options import config_options


def _pod_name(_context: click.Context, _option: click.Parameter, given: str) -> str:
    if given and [bool(part) for part in given.split("/")] != [True, True]:
        raise click.BadParameter(f"{given!r} names no pod: write NAMESPACE/NAME")
    return given


@click.command(
    cls=Command,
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
    help="Show the phases, logind's limit and the pods that get less time than they ask for; "
    "change nothing.",
)
@click.option(
    "--uninstall",
    is_flag=True,
    help="Remove the logind drop-in, the state file and the agent's marks on the Node.",
)
@click.option(
    "--node-name",
    envvar="NODE_NAME",
    default=lambda: socket.gethostname().lower(),
    callback=object_name,
    metavar="NAME",
    help="This machine's Node; by default $NODE_NAME, then the host name.",
)
@click.option(
    "--own-pod",
    default="",
    callback=_pod_name,
    metavar="NAMESPACE/NAME",
    help="The pod that the agent runs in, if any. It is never terminated.",
)
@click.option(
    "--host-root",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    default="/",
    show_default=True,
    help="Where the node's file system is, for logind's configuration and /var/lib/unmoor.",
)
@cluster_options
@click.option("--address", default="127.0.0.1", show_default=True, help="Where to listen.")
@click.option(
    "--metrics-port",
    type=PORT,
    default=8002,
    show_default=True,
    help="Serves /metrics, /healthz and /readyz. 0: free ports, which are printed.",
)
@log_options
@output_option
def agent(output: str, *, check_config: bool, uninstall: bool, **chosen: Any) -> None:
    """Delay this node's shutdown and stop its pods first, lowest priority first.

    Runs on the node, beside a kubelet whose own graceful shutdown is off, until SIGTERM or SIGINT.
    A shutdown that is under way is finished first.
    """
    with _lean_imports():
        from unmoor.app import logs, web  # noqa: PLC0415 - heavy
        from unmoor.app.agent import options, process, report  # noqa: PLC0415 - heavy

    if check_config and uninstall:
        raise click.UsageError("give either --check-config or --uninstall")
    logs.configure(level=chosen.pop("log_level"), form=chosen.pop("log_format"))
    given = options.AgentOptions(**chosen)
    parsed = options.configuration(given)
    if uninstall:
        gone = asyncio.run(process.uninstall(given))
        _show(output, {"removed": gone}, [f"removed {one}" for one in gone])
    elif check_config:
        found = asyncio.run(report.check(given, parsed))
        _show(output, msgspec.to_builtins(found), list(report.lines(found)))
        raise click.exceptions.Exit(1 if found.errors else 0)
    elif parsed.errors:
        raise Failure(parsed.errors[0], (*parsed.errors[1:], *parsed.warnings))
    else:
        try:
            asyncio.run(process.run(given, parsed, lambda bound: print_ports(output, bound)))
        except web.PortTaken as error:
            raise Failure(str(error)) from None


@contextmanager
def _lean_imports() -> Iterator[None]:
    """Hide rich, which structlog imports if it can, for a renderer that we do not use."""
    modules: dict[str, Any] = sys.modules
    modules.setdefault("rich", None)
    try:
        yield
    finally:
        if modules["rich"] is None:
            del modules["rich"]


def _show(output: str, document: object, lines: list[str]) -> None:
    if output == "json":
        print_json(document)
    else:
        click.echo("\n".join(lines))
