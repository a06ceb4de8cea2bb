"""``unmoor crds``: prints the CustomResourceDefinitions that unmoor needs."""

from __future__ import annotations

import click

from unmoor.app.cli.options import CliCommand, output_option, print_yaml
from unmoor.app.render.json_output import print_json


@click.command(
    cls=CliCommand, examples=("unmoor crds | kubectl apply -f -", "unmoor crds -o json > crds.json")
)
@output_option
def crds(output: str) -> None:
    """Print the CustomResourceDefinitions that unmoor needs, ready to apply.

    Text output is YAML documents; JSON output is one List.
    """
    from unmoor.model.crds.definitions import all_crds  # noqa: PLC0415  # keeps --help fast

    definitions = all_crds()
    if output == "json":
        print_json({"apiVersion": "v1", "kind": "List", "items": list(definitions)})
    else:
        print_yaml(definitions)
