"""The tutorial runner: block parsing and failure detection."""

import os

import pytest

from hack.docs.tutorial import (
    Block,
    TutorialError,
    extract_section,
    find_missing_line,
    parse_blocks,
    run_blocks,
)
from tests.support.docs import guides
from tests.tidy import tree

PAGE = """# A page

```sh
not this one
```

## Tutorial

Some words first.

Say hello
to everybody.

```sh
name=world
echo "hello $name" & wait
```

```text
hello world
```

Then go.

```sh
echo "bye $name"
```

## Another section

```sh
nor this one
```
"""
QUICK_S = 50.0


def block(commands: str, *expected: str) -> Block:
    return Block("", commands, expected)


def failure(*parsed: Block, timeout_s: float = QUICK_S) -> str:
    with pytest.raises(TutorialError) as caught:
        run_blocks(list(parsed), os.environ, timeout_s)
    return str(caught.value)


def test_section_blocks_are_parsed_with_expected_output() -> None:
    assert parse_blocks(extract_section(PAGE)) == [
        Block(
            "Say hello to everybody.", 'name=world\necho "hello $name" & wait\n', ("hello world",)
        ),
        Block("Then go.", 'echo "bye $name"\n', ()),
    ]


def test_unused_block_or_missing_section_is_an_error() -> None:
    with pytest.raises(TutorialError, match="neither run nor compared"):
        parse_blocks("```yaml\na: 1\n```\n")
    with pytest.raises(TutorialError, match="no section"):
        extract_section("# A page\n")


def test_blocks_run_in_one_shell(capsys: pytest.CaptureFixture[str]) -> None:
    run_blocks(parse_blocks(extract_section(PAGE)), os.environ, QUICK_S)

    printed = capsys.readouterr().out
    assert "[1/2] Say hello to everybody.\n  $ name=world\n" in printed
    assert "    hello world\n" in printed
    assert "    bye world\n" in printed


def test_failing_command_stops_the_run() -> None:
    assert "a command failed: 3" in failure(block("(exit 3)\necho never"))
    # A background process keeps the output open.
    assert "a command failed: 1" in failure(block("sleep 60 &\nfalse\n"))


def test_block_times_out() -> None:
    assert "timed out after 0.3 s" in failure(block("sleep 60"), timeout_s=0.3)


def test_expected_lines_must_appear_in_order() -> None:
    assert "out of order: b" in failure(block("echo a; echo c", "a", "...", "b"))
    assert "out of order: a" in failure(block("echo a; echo b", "b", "a"))


def test_varying_parts_are_normalized() -> None:
    expected = (
        "NAME   AGE",
        "i-0123456789abcdef0   2m15s   10.0.0.1",
        "  0:05.4  cart-0123456789-0",
    )
    printed = ("NAME                  AGE", "i-fedcba98765432100   81s     10.9.8.7", "more")

    assert find_missing_line(expected[:2], printed) == ""
    assert find_missing_line(expected, printed) == expected[2]
    assert (
        find_missing_line(["node/i-0123456789abcdef0 drained: 2 pods in 11.7 s"], ["drained"]) != ""
    )


@pytest.mark.parametrize("page", guides.TUTORIALS)
def test_every_block_of_a_tutorial_is_introduced_and_run(page: str) -> None:
    text = (tree.ROOT / page).read_text()
    parsed = parse_blocks(extract_section(text))

    assert len(parsed) == len(guides.parse_blocks(text))
    assert all(entry.description for entry in parsed)


def test_the_tour_fits_a_terminal_and_needs_no_clone() -> None:
    for entry in parse_blocks((tree.ROOT / guides.TOUR).read_text()):
        lines = (*entry.commands.splitlines(), *entry.expected)

        assert len(lines) <= 40
        assert [line for line in lines if len(line) > 80 or "examples/" in line] == []
