"""``unmoor dump``: saves the objects that planning needs, optionally anonymized.

An anonymized dump is written only if it yields the same plan as the original.
"""

import gzip
import sys
from pathlib import Path

import click
from msgspec.structs import replace

from unmoor.app.cli.options import CliCommand, output_option
from unmoor.app.cli.source_options import (
    SourceOptions,
    input_options,
    read_inventory,
    read_prices,
    status_line,
)
from unmoor.errors import Failure
from unmoor.model.formatting import pluralize
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.reports.dump import verify
lazy from unmoor.reports.dump.writer import build_anonymizer, encode_dump
lazy from unmoor.snapshot import completeness
lazy from unmoor.snapshot import loader as snapshot_loader

STDOUT = "-"
PRICES_NOT_SAVED = "a dump holds no prices: pass the same source of prices when you read it"


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor dump cluster.json.gz",
        "unmoor dump --context prod --anonymise to-share.json.gz",
        "unmoor dump --from kubectl-output/ --anonymise > to-share.json",
    ),
)
@click.argument("file", default=STDOUT, type=click.Path(dir_okay=False, allow_dash=True))
@click.option(
    "--anonymise",
    "--anonymize",
    "anonymise",
    is_flag=True,
    help=(
        "Replace names, namespaces, labels, images and addresses with pseudonyms, and verify that "
        "the plan is unchanged."
    ),
)
@click.option(
    "--verify-steps",
    type=click.IntRange(min=0),
    metavar="N",
    help="With --anonymise: compare only the first N commands of the plans; 0 skips the check.",
)
@input_options
@output_option
def dump(
    *, file: str, anonymise: bool, verify_steps: int | None, source: SourceOptions, output: str
) -> None:
    """Save a cluster to FILE (compressed if it ends in .gz; by default standard output).

    Only lists objects. Secrets are never requested; environment variables, commands and user data
    are not saved. Read the result with --from.
    """
    if file == STDOUT and sys.stdout.isatty():
        raise click.UsageError("specify a FILE, such as cluster.json.gz, or redirect the output")
    prices = read_prices(source)
    with read_inventory(source, keeps_raw=True) as inventory:
        snapshot = snapshot_loader.assemble(inventory, prices, source.cluster_name)
        anonymizer = None
        if anonymise:
            anonymizer = build_anonymizer(inventory, source.cluster_name, snapshot.types)
        text = encode_dump(inventory, anonymizer)
    verified = None
    if anonymizer is not None and verify_steps != 0:
        with status_line() as progress:
            anonymized = verify.load_dump(
                text, prices, anonymizer.anonymize_name(source.cluster_name), progress
            )
            verified = verify.compare_plans(
                snapshot, anonymized, anonymizer.anonymize_name, verify_steps, progress
            )
    size = _write(file, text)
    if output == "json" and file != STDOUT:
        details = {"file": file, "objects": len(inventory), "bytes": size, "anonymised": anonymise}
        count, plan = verified or (None, None)
        print_json(snapshot.summary() | details | {"verifiedCommands": count, "verifiedPlan": plan})
        return
    if source.prices or source.karpenter_metrics or source.cloud:
        terminal.echo(f"warning: {PRICES_NOT_SAVED}", err=True)
    notes = (completeness.single_namespace_warning(inventory),) if snapshot.is_one_namespace else ()
    for line in filter(None, (*replace(snapshot, notes=notes).warnings(), snapshot.record_problem)):
        terminal.echo(f"warning: {line}", err=True)
    message = f"wrote {pluralize(len(inventory), 'object')} ({size:,} bytes)"
    message += "" if file == STDOUT else f" to {file}"
    if verified is not None:
        message += f"; {verified}"
    terminal.echo(message, err=file == STDOUT)


def _write(file: str, text: bytes) -> int:
    if file == STDOUT:
        click.echo(text, nl=False)
        return len(text)
    data = gzip.compress(text, compresslevel=6, mtime=0) if file.endswith(".gz") else text
    try:
        return Path(file).write_bytes(data)
    except OSError as error:
        raise Failure(f"{file}: {error.strerror}; check the path and the free space") from None
