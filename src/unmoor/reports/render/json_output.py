"""JSON output of commands."""

import json

import click


def print_json(value: object) -> None:
    """Print one JSON document on one line, keys in a stable order."""
    click.echo(json.dumps(value, sort_keys=True))
