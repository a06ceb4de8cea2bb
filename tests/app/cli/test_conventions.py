"""Conventions for all commands: fast help with examples, one-line errors, exit codes."""

import json
import re
import socket
import subprocess
import sys
from pathlib import Path

import click
import pytest
import yaml
from click.testing import CliRunner

import unmoor
from tests.support import tools
from tests.support.real_time import TIMEOUT_S
from unmoor.app.cli import COMMANDS, main
from unmoor.app.cli.options import DURATION, MAX_UNGROUPED_OPTIONS
from unmoor.app.cli.plan import plan
from unmoor.model.crds.definitions import all_crds

HEAVY_PACKAGES = (
    "cryptography",
    "aiohttp",
    "rich",
    "cel",
    "yaml",
    "prometheus_client",
    "structlog",
)


def invoke(*args: str) -> tuple[int, str, str]:
    result = CliRunner().invoke(main, args)
    return result.exit_code, result.stdout, result.stderr


def list_commands() -> list[tuple[str, ...]]:
    assert isinstance(main, click.Group)
    context = click.Context(main)
    names: list[tuple[str, ...]] = []
    for name in COMMANDS:
        if name == "demo":  # covered by the demo's own tests
            continue
        command = main.get_command(context, name)
        assert command is not None
        if isinstance(command, click.Group):
            names += [(name, inner) for inner in command.list_commands(context)]
        else:
            names.append((name,))
    return names


def test_help_imports_nothing_heavy() -> None:
    program = (
        "import sys; from unmoor.app.cli import main; main(['--help'], standalone_mode=False); "
        f"print([name for name in {HEAVY_PACKAGES!r} if name in sys.modules], file=sys.stderr)"
    )
    result = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        text=True,
        check=True,
        timeout=TIMEOUT_S,
    )

    assert result.stderr.strip() == "[]"
    assert "drain" in result.stdout


@pytest.mark.parametrize("command", list_commands(), ids=" ".join)
def test_every_command_has_example_and_output_option(command: tuple[str, ...]) -> None:
    code, out, _ = invoke(*command, "--help")

    assert code == 0
    assert f"Examples:\n  unmoor {' '.join(command)}" in out
    has_pages = command in {("plan",), ("sim", "replay")}
    formats = "text|markdown|json|html" if has_pages else "text|json"
    formats += "|csv" if command == ("history",) else ""
    assert (
        f"--output [{'text|markdown|json|csv|html' if command == ('report',) else formats}]" in out
    )
    assert "Exit codes: 0 success, 1 failure, 2 usage error" in out


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - {"drain", "rescue", "agent", "power"}))
def test_a_command_that_uses_the_cluster_accepts_the_controllers_namespace(name: str) -> None:
    _, out, _ = invoke(name, "--help")

    assert ("  --namespace " in out) == ("  --settings-name " in out) == ("  --context " in out)


def test_overview_lists_every_command_once_and_the_everyday_ones_first() -> None:
    _, out, _ = invoke("--help")

    everyday, _, others = out.partition("Evaluate a cluster:")[2].partition("Other commands:")
    first = re.findall(r"^  (\w+)  ", everyday, re.MULTILINE)
    rest = ", ".join(re.findall(r":  +(.+)", others)).split(", ")
    assert sorted(first + rest) == sorted(COMMANDS)
    assert first[:3] == ["plan", "explain", "check"]
    assert "run" in first


@pytest.mark.parametrize(
    ("question", "command"),
    [
        ("would hurt", "impact"),
        ("how long", "impact"),
        ("drain hangs", "explain"),
        ("pod moved", "explain"),
        ("patch nodes", "drain"),
    ],
)
def test_the_overview_leads_from_a_question_to_its_command(question: str, command: str) -> None:
    lines = invoke("--help")[1].splitlines()

    assert [line.split()[0] for line in lines if question in line] == [command]


def test_the_help_of_plan_lists_every_option_once_and_the_usual_ones_first() -> None:
    _, out, _ = invoke("plan", "--help")

    flags = re.findall(r"^  (-[\w-]+)", out, re.MULTILINE)
    assert sorted(flags) == sorted(["-h", *(param.opts[0] for param in plan.params)])
    assert flags[:5] == ["--sample", "--from", "--context", "-v", "-o"]
    assert "Usual options:\n  --sample" in out


@pytest.mark.parametrize("command", list_commands(), ids=" ".join)
def test_help_fits_80_columns_and_groups_many_options(
    command: tuple[str, ...], monkeypatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")

    _, out, _ = invoke(*command, "--help")

    assert max(map(len, out.splitlines())) <= 80
    options = re.split(r"\n(?:Usual o|O)ptions:\n", out)[1]
    flags = re.findall(r"^  (-[\w-]+)", options, re.MULTILINE)
    assert len(flags) == len(set(flags))
    assert ("\nUsual options:\n" in out) == (len(flags) > MAX_UNGROUPED_OPTIONS)


@pytest.mark.parametrize("command", ["plan", "run", "sim replay", "sim up"])
def test_short_help_shows_the_usual_options_on_one_screen(command: str, monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")

    code, out, _ = invoke(*command.split(), "-h")

    assert code == 0
    assert len(out.splitlines()) < 40
    assert re.findall(r"^([A-Z][\w ]+):$", out, re.MULTILINE) == ["Usual options", "Examples"]
    assert out.endswith(f"{command} --help` for all options and examples.\n")
    assert "Other options:" in invoke(*command.split(), "-h", "--help")[1]


@pytest.mark.parametrize("command", [*list_commands(), ("demo",)], ids=" ".join)
def test_help_does_not_break_a_name_at_a_hyphen(command: tuple[str, ...], monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")

    _, out, _ = invoke(*command, "--help")

    assert not re.findall(r"\S*\w-$", out, re.MULTILINE)
    assert "\N{NON-BREAKING HYPHEN}" not in out


def test_overview_and_the_next_prompt_fit_a_terminal_of_80_by_40(monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")

    lines = invoke("--help")[1].splitlines()

    assert len(lines) < 40
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(
    "args",
    [
        ("nonsense",),
        ("version", "-o", "xml"),
        ("drain",),
        ("drain", "pod/a"),
        ("drain", "-l", " "),
        ("drain", "a", "-l", "x=y"),
        ("completion", "csh"),
        ("drain", "node/"),
        ("drain", "a", "--exec=true"),
        ("drain", "a", "--exec= ", "--no-reboot"),
        ("drain", "a", "--exec=true", "--no-reboot", "--wait-for-reboot"),
        ("drain", "a", "--exec=true", "--no-reboot", "--rerun", "--assume-done"),
        ("drain", "a", "--exec=true", "--no-reboot", "--wait-timeout=0"),
        ("drain", "a", "--wait-for-reboot"),
        ("drain", "a", "--exec-timeout=1m"),
        ("drain", "a", "--surge", "--ignore-floors"),
        ("drain", "a", "--timeout", "soon"),
        ("drain", "a", "--deadline", "-5s"),
        ("run", "--metrics-port", "70000"),
        ("run", "--namespace", "../.."),
        ("run", "--namespace", ""),
        ("run", "--settings-name", "a/b"),
        ("demo", "--pace", "nan"),
        ("sim", "nodes", "--speed", "inf"),
        ("sim", "cluster", "--nodes", "-1"),
        ("sim", "cluster", "--only", "nonsense"),
        ("drain", "a", "--deadline", "9" * 30),
        ("drain", "a", "--deadline", "\u0663"),
    ],
    ids=" ".join,
)
def test_usage_error_exits_with_2(args: tuple[str, ...]) -> None:
    code, out, err = invoke(*args)

    assert code == 2
    assert not out
    assert "Error: " in err


@pytest.mark.parametrize("command", [*list_commands(), ("demo",), ("nonsense",), ()], ids=" ".join)
def test_usage_error_is_json_with_output_json(command: tuple[str, ...]) -> None:
    code, out, err = invoke(*command, "--no-such-flag", "-o", "json")

    error = json.loads(out)["error"]
    assert (code, error["kind"]) == (2, "usage")
    assert error["message"].startswith("No such")
    assert error["message"] in err


@pytest.mark.parametrize("flag", ["-ojson", "-o=json", "--output=json", "--output json"])
def test_usage_error_of_a_running_command_is_json(flag: str) -> None:
    _, out, _ = invoke("drain", "pod/a", *flag.split())

    assert "'pod/a' is not a node" in json.loads(out)["error"]["message"]


@pytest.mark.parametrize(
    ("typo", "expected"),
    [("drian", "'drian'. Did you mean 'drain'?"), ("juggle", "No such command 'juggle'.\n")],
)
def test_misspelled_command_gets_suggestion(typo: str, expected: str) -> None:
    code, _, err = invoke(typo, "a")

    assert code == 2
    assert expected in err


def test_help_and_error_describe_durations_consistently() -> None:
    _, help_text, _ = invoke("drain", "--help")
    _, _, error = invoke("drain", "a", "--timeout", "1.5")

    assert "a bare integer means seconds" in " ".join(help_text.split())
    expected = "use numbers with units, e.g. 1h30m or 300ms; a bare integer means seconds"
    assert expected in " ".join(error.split())
    assert DURATION.convert("90", None, None) == DURATION.convert("1m30s", None, None) == 90.0


def test_version_flag_matches_version_command() -> None:
    assert invoke("--version") == invoke("version")


def test_version() -> None:
    assert invoke("version") == (0, f"unmoor {unmoor.__version__}\n", "")
    assert json.loads(invoke("version", "-o", "json")[1])["version"] == unmoor.__version__


def test_crds_prints_yaml_and_json() -> None:
    documents = list(yaml.safe_load_all(invoke("crds")[1]))
    listed = json.loads(invoke("crds", "-o", "json")[1])

    assert documents == list(all_crds())
    assert listed["kind"] == "List"
    assert listed["items"] == documents
    assert "&id" not in invoke("crds")[1]


@pytest.mark.parametrize(
    "command", [("run",), ("drain", "node/a"), ("drain", "a", "--dry-run"), ("sim", "nodes")]
)
def test_missing_kubeconfig_is_one_line_error(command: tuple[str, ...], tmp_path: Path) -> None:
    missing = tmp_path / "nowhere"

    code, out, err = invoke(*command, "--kubeconfig", str(missing))

    assert (code, out) == (1, "")
    assert err == (
        f"unmoor: {missing}: kubeconfig: No such file or directory; check the path and "
        "its permissions\n"
    )


@pytest.mark.parametrize(
    "args",
    [
        ("version",),
        ("crds", "--mode=beside"),
        ("--help",),
        ("drain", "--help"),
        ("demo", "--only=shutdown", "-o", "json"),
    ],
    ids=" ".join,
)
def test_full_disk_is_one_line_error(args: tuple[str, ...]) -> None:
    full = Path("/dev/full")
    if not full.exists():
        tools.skip_or_fail("/dev/full", "run on Linux, which has a device that is always full")
    with full.open("w") as stream:
        program = [sys.executable, "-c", "from unmoor.app.cli import main; main()", *args]
        result = subprocess.run(
            program,
            check=False,
            stdout=stream,
            stderr=subprocess.PIPE,
            text=True,
            timeout=TIMEOUT_S,
        )

    assert result.returncode == 1
    assert result.stderr == "unmoor: cannot write the output: No space left on device\n"


@pytest.mark.parametrize("command", ["plan", "check", "drain a", "drain a --dry-run"])
@pytest.mark.parametrize("problem", ["malformed", "credentials"])
def test_bad_kubeconfig_or_credentials_is_one_line_error(
    command: str, problem: str, tmp_path: Path
) -> None:
    """Runs in a new process, since the expected errors are found among the loaded modules."""
    plugin = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": sys.executable,
        "args": ["-c", "raise SystemExit('token expired')"],
        "interactiveMode": "Never",
    }
    path = tmp_path / "kubeconfig"
    with socket.create_server(("127.0.0.1", 0)) as server:
        config = {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [
                {"name": "a", "cluster": {"server": f"https://127.0.0.1:{server.getsockname()[1]}"}}
            ],
            "users": [{"name": "a", "user": {"exec": plugin}}],
        }
        path.write_text("clusters: [" if problem == "malformed" else json.dumps(config))
        program = [sys.executable, "-c", "from unmoor.app.cli import main; main()"]
        result = subprocess.run(
            [*program, *command.split(), "--kubeconfig", str(path)],
            check=False,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )

    assert (result.returncode, result.stdout) == (1, "")
    # A plug-in's own standard error is passed through.
    (line,) = [line for line in result.stderr.splitlines() if line != "token expired"]
    assert line.startswith("unmoor: ")
    assert str(path) in line
    assert ("failed with exit code 1" in line) == (problem == "credentials")


def test_oversized_kubeconfig_is_rejected() -> None:
    code, _, err = invoke("drain", "a", "--kubeconfig", "/dev/zero")

    assert (code, len(err.splitlines())) == (1, 1)
    assert "larger than the limit of 16 MiB" in err
