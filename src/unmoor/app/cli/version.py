"""``unmoor version``: prints the unmoor and Python versions."""

import platform

import click

import unmoor
from unmoor.app.cli.options import CliCommand, output_option
from unmoor.reports.render.json_output import print_json


@click.command(cls=CliCommand, examples=("unmoor version", "unmoor version -o json"))
@output_option
def version(output: str) -> None:
    """Print the version."""
    if output == "json":
        print_json({"version": unmoor.__version__, "python": platform.python_version()})
    else:
        click.echo(f"unmoor {unmoor.__version__}")
