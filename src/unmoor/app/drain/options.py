"""The options of ``unmoor drain``, and the nodes that they select."""

from http import HTTPStatus

import click
import msgspec

from unmoor.analysis.maintenance import record
from unmoor.analysis.maintenance.next_step import Request, Run
from unmoor.app.drain import drain_warnings
from unmoor.app.drain.drain_warnings import DrainWarning
from unmoor.errors import Failure
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import NODES
from unmoor.reports import terminal
from unmoor.runtime.ports import Api, ApiError, Query


class DrainCliOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The command-line options of ``unmoor drain``."""

    kubeconfig: str
    context: str
    nodes: tuple[str, ...]
    selector: str | None = None
    deadline_s: float | None
    timeout_s: float | None
    force: bool = False
    delete_emptydir_data: bool = False
    ignore_floors: bool = False
    allow_pending: bool = False
    command: str | None = None
    wait_for_reboot: bool = False
    no_reboot: bool = False
    exec_timeout_s: float
    wait_timeout_s: float
    rerun: bool = False
    assume_done: bool = False
    output: str

    @property
    def refused(self) -> tuple[DrainWarning, ...]:
        """The losses that no flag accepts."""
        return tuple(kind for kind, flag in drain_warnings.FLAGS.items() if flag not in self.flags)

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags that were given and that a repeated drain needs too."""
        given = {
            "--force": self.force,
            "--delete-emptydir-data": self.delete_emptydir_data,
            "--ignore-floors": self.ignore_floors,
            "--allow-pending": self.allow_pending,
        }
        return tuple(flag for flag, is_given in given.items() if is_given)

    def to_run(self) -> Run:
        """Return the options of ``--exec``, once the selector is resolved."""
        request = Request.ASSUME_DONE if self.assume_done else Request.RESUME
        return Run(
            nodes=self.nodes,
            command=record.digest(self.command or ""),
            waits_for_reboot=self.wait_for_reboot,
            wait_timeout_s=self.wait_timeout_s,
            request=Request.RERUN if self.rerun else request,
            allows_pending=self.allow_pending,
        )


async def resolve_selector(api: Api, options: DrainCliOptions) -> DrainCliOptions:
    """Return the options with the nodes that match now. Nodes that join later are not drained."""
    if options.selector is None:
        return options
    try:
        page = await api.list(NODES.raw(), Query(labels=options.selector))
    except ApiError as error:
        if error.code != HTTPStatus.BAD_REQUEST:
            raise
        problem = f"{options.selector!r}: {error.message}; use a form such as key=value,key2!=value"
        raise click.BadParameter(problem, param_hint="--selector") from None
    nodes = tuple(sorted(node["metadata"]["name"] for node in page.items))
    if not nodes:
        raise Failure(
            f"no node matches --selector {options.selector!r}; see `kubectl get nodes "
            "--show-labels`"
        )
    terminal.echo(f"{pluralize(len(nodes), 'node')} selected: {format_names(nodes)}", err=True)
    return msgspec.structs.replace(options, nodes=nodes)
