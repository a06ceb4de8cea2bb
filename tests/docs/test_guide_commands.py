"""Checks the syntax of the commands in the guides, including those that no test can run."""

import re
import shlex

import click
import pytest

from tests.support.docs import guides
from tests.tidy import tree
from unmoor.app.cli import main

CALL = re.compile(r"(?:^|[|&;] +)unmoor ([^|&>#\n]+)", re.MULTILINE)
CALL_WITH_MODES = re.compile(r"unmoor (?:run|crds|sim up)(?: [-|>][^`\n]*|$)", re.MULTILINE)
"""An example has an option or ends its line, unlike the name of a command in a sentence."""
BLOCKS = [
    (page, block)
    for page in guides.list_pages()
    for block in guides.parse_blocks((tree.ROOT / page).read_text())
]


def parse(command, arguments):
    """Raise a usage error for an unknown command or flag, without running anything."""
    context = click.Context(command)
    if isinstance(command, click.Group):
        _, subcommand, rest = command.resolve_command(context, arguments)
        parse(subcommand, rest)
    else:
        command.make_parser(context).parse_args(arguments)


def test_every_call_has_known_commands_and_flags():
    calls = {call for _, block in BLOCKS for call in CALL.findall(block.commands)}

    assert any("--check-config" in call for call in calls)
    for call in sorted(calls):
        parse(main, shlex.split(call))


def find_helm_namespaces(page, verb):
    commands = "\n".join(block.commands for name, block in BLOCKS if name == page)
    return set(re.findall(rf"helm {verb} .*?(?:-n|--namespace) (\S+)", commands))


def test_a_guide_that_installs_into_another_namespace_shows_how_to_uninstall():
    """In the wrong namespace, `helm uninstall --ignore-not-found` succeeds and removes nothing."""
    usual = find_helm_namespaces("docs/operate/uninstall.md", "uninstall")

    assert usual
    for page in guides.list_pages():
        covered = usual | find_helm_namespaces(page, "uninstall")
        assert find_helm_namespaces(page, "install") <= covered, page


def list_help_texts(command, context=None):
    context = click.Context(command, context, command.name, terminal_width=1000)
    yield command.get_help(context)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from list_help_texts(command.get_command(context, name), context)


def test_every_example_gives_its_mode():
    """These commands default to standalone mode, which few readers want."""
    pages = [(tree.ROOT / page).read_text() for page in guides.list_pages()]
    texts = (text.replace("\\\n", "") for text in (*pages, *list_help_texts(main)))

    calls = {call for text in texts for call in CALL_WITH_MODES.findall(text)}

    assert "unmoor sim up --mode webhook" in calls
    assert [call for call in sorted(calls) if not re.search("--mode|--help", call)] == []


@pytest.mark.parametrize("call", ["plna", "plan --smaple", "sim up --sped 2"])
def test_mistyped_call_is_found(call):
    with pytest.raises(click.UsageError):
        parse(main, call.split())


def test_every_block_is_run_or_says_why_not():
    known = {
        "",
        guides.EXITS_WITH_1,
        guides.INSTALLS,
        guides.DRAINS,
        guides.SIGNS,
        guides.BARE_METAL,
        guides.ON_NODE,
        guides.IMAGES,
    }

    unknown = [
        (page, block.note)
        for page, block in BLOCKS
        if block.note not in known and not block.note.startswith(guides.NOT_RUN)
    ]
    assert unknown == [], "no test runs a block with this comment; see CONTRIBUTING.md"
