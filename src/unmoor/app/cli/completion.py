"""``unmoor completion``: prints the script with which a shell completes commands and flags."""

import click
from click.shell_completion import BashComplete, FishComplete, ZshComplete

from unmoor.app.cli.options import CliCommand, output_option
from unmoor.reports.render.json_output import print_json

_SHELLS = {shell.name: shell for shell in (BashComplete, ZshComplete, FishComplete)}


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor completion bash > ~/.local/share/bash-completion/completions/unmoor",
        'unmoor completion zsh > "${fpath[1]}/_unmoor"',
        "unmoor completion fish > ~/.config/fish/completions/unmoor.fish",
    ),
)
@click.argument("shell", type=click.Choice(list(_SHELLS)))
@output_option
@click.pass_context
def completion(ctx: click.Context, shell: str, output: str) -> None:
    """Print the completion script for a shell.

    The script calls unmoor for each completion, so it stays valid after an upgrade.
    """
    script = _SHELLS[shell](ctx.find_root().command, {}, "unmoor", "_UNMOOR_COMPLETE").source()
    if output == "json":
        print_json({"shell": shell, "script": script})
    else:
        click.echo(script)
