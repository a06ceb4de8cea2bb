"""``unmoor dump``: save what plans need of a cluster, optionally under pseudonyms.

Must not: write to a cluster, or write an anonymised dump that plans differently.
"""

from __future__ import annotations

import gzip
import sys
from pathlib import Path

import click
from msgspec.structs import replace

from unmoor.app.cli.command import Command, Failure, output_option, print_json
from unmoor.app.cli.source import Source, reading, source_options, status_line
from unmoor.model.wording import counted

STDOUT = "-"


@click.command(
    cls=Command,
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
    help="Replace names, namespaces, labels, images and addresses by pseudonyms, and check that "
    "the plan is the same before and after.",
)
@click.option(
    "--verify-steps",
    type=click.IntRange(min=0),
    metavar="N",
    help="With --anonymise: compare only the first N commands of the plans; 0 skips the check.",
)
@source_options
@output_option
def dump(
    *, file: str, anonymise: bool, verify_steps: int | None, source: Source, output: str
) -> None:
    """Save a cluster to FILE (compressed if it ends in .gz; by default standard output).

    Only lists objects. Secrets are never requested; environment variables, commands and user data
    are not saved. Read the result with --from.
    """
    from unmoor.app.survey import (  # noqa: PLC0415
        assembly,
        dumping,
        gaps,
        offerings,
        verification,
    )

    if file == STDOUT and sys.stdout.isatty():
        raise click.UsageError("name a FILE, as in cluster.json.gz, or redirect the output")
    prices = offerings.Prices(source.prices, keeps_rest=source.keep_rest, cloud=source.cloud)
    with reading(source, keeps_raw=True) as found:
        survey = assembly.assemble(found, prices, source.cluster_name)
        anonymiser = None
        if anonymise:
            anonymiser = dumping.anonymiser_for(found, source.cluster_name, survey.types)
        text = dumping.text_of(found, anonymiser)
    verified = None
    if anonymiser is not None and verify_steps != 0:
        with status_line() as show:
            copy = verification.survey_of(text, prices, anonymiser.name(source.cluster_name), show)
            verified = verification.compare(survey, copy, anonymiser.name, verify_steps, show)
    size = _write(file, text)
    if output == "json" and file != STDOUT:
        facts = {"file": file, "objects": len(found), "bytes": size, "anonymised": anonymise}
        count, plan = verified or (None, None)
        print_json(survey.summary() | facts | {"verifiedCommands": count, "verifiedPlan": plan})
        return
    notes = (gaps.about_namespaces(found),) if survey.is_one_namespace else ()
    for line in replace(survey, notes=notes).warnings():
        click.echo(f"warning: {line}", err=True)
    said = f"wrote {counted(len(found), 'object')} ({size:,} bytes)"
    said += "" if file == STDOUT else f" to {file}"
    if verified is not None:
        said += f"; {verified}"
    click.echo(said, err=file == STDOUT)


def _write(file: str, text: bytes) -> int:
    if file == STDOUT:
        click.echo(text, nl=False)
        return len(text)
    data = gzip.compress(text, compresslevel=6, mtime=0) if file.endswith(".gz") else text
    try:
        return Path(file).write_bytes(data)
    except OSError as error:
        raise Failure(f"{file}: {error.strerror}: check the path and the free space") from None
