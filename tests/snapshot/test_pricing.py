"""``--prices``: price book selection, naming and file errors."""

import asyncio
import json
import re
import signal
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from tests.support.app.loopback_cluster import UNMOOR
from tests.support.sim import sim_up
from unmoor.app.cli import main
from unmoor.cloud.catalog.instance_types import ec2_types, list_name
from unmoor.errors import Failure
from unmoor.snapshot import pricing

CATALOG = "catalogue us-east-1 2026-07-20"
BOOK = {"m5.large": {"us-east-1a": {"on-demand": 0.2}, "*": {"spot": 0.04}}}


@pytest.fixture
def book(tmp_path: Path) -> Path:
    file = tmp_path / "mine.json"
    file.write_text(json.dumps(BOOK))
    return file


def known_prices(catalog: pricing.PricedCatalog) -> dict[str, float]:
    """Every known price of m5.large."""
    return {
        f"{offering.zone[-1]} {offering.capacity_type}": offering.price_usd_per_h
        for offering in catalog.types_by_name["m5.large"].offerings
        if offering.price_usd_per_h is not None
    }


def test_default_is_bundled_catalog() -> None:
    catalog, warning = pricing.load_catalog()

    assert (catalog.types, catalog.prices, warning) == (ec2_types(), f"{CATALOG}, spot assumed", "")
    assert list_name() == CATALOG


def test_percentage_adjusts_catalog_prices() -> None:
    catalog, _ = pricing.load_catalog("+10%")

    assert catalog.prices == f"{CATALOG} +10 %, spot assumed"
    m5 = catalog.types_by_name["m5.large"]
    assert m5.price_book_for("on-demand") == f"{CATALOG} +10 %"
    assert m5.price_book_for("spot") == f"{CATALOG} +10 %, spot assumed"
    assert known_prices(catalog)["a on-demand"] == pytest.approx(0.1056)


def test_file_replaces_all_prices(book: Path) -> None:
    catalog, warning = pricing.load_catalog(str(book))

    assert (catalog.prices, warning) == ("mine.json", "")
    assert catalog.types_by_name["m5.large"].price_book_for("spot") == "mine.json"
    assert known_prices(catalog) == {
        "a on-demand": 0.2,
        "a spot": 0.04,
        "b spot": 0.04,
        "c spot": 0.04,
    }
    assert all(
        offering.price_usd_per_h is None
        for instance_type in catalog.types
        if instance_type.name != "m5.large"
        for offering in instance_type.offerings
    )


def test_keep_rest_falls_back_to_catalog(book: Path) -> None:
    catalog, _ = pricing.load_catalog(str(book), keep_rest=True)

    assert catalog.prices == f"mine.json, otherwise {CATALOG}, spot assumed"
    assert known_prices(catalog)["a on-demand"] == 0.2
    assert known_prices(catalog)["b on-demand"] == 0.096
    [nano] = (instance_type for instance_type in ec2_types() if instance_type.name == "t3.nano")
    assert catalog.types_by_name["t3.nano"].offerings == nano.offerings


def test_unknown_offerings_produce_warning(tmp_path: Path) -> None:
    file = tmp_path / "p.csv"
    file.write_text("type,zone,capacity type,USD per hour\nm5.lrage,*,spot,1\n")
    _, warning = pricing.load_catalog(str(file))

    assert warning == f"{file}: ignored m5.lrage * spot (not in the instance catalog)"


def test_book_name_is_sanitized(tmp_path: Path) -> None:
    file = tmp_path / "two\nlines-\udcff.json"
    file.write_text(json.dumps(BOOK))
    catalog, _ = pricing.load_catalog(str(file))

    assert catalog.prices == r"two\nlines-\udcff.json"


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ("10%", "--prices '10%' is not a valid percentage; include a sign, e.g. +10% or -25%"),
        (
            "no-such.json",
            "no-such.json: No such file or directory; check the path and its permissions",
        ),
        ("10", "--prices: file 10 not found; write +10% for a percentage"),
        ("-2.5", "--prices: file -2.5 not found; write -2.5% for a percentage"),
        (".", "--prices .: Is a directory"),
        ("a\0b", "embedded null byte"),
    ],
)
def test_unreadable_prices_are_reported(spec: str, expected: str) -> None:
    with pytest.raises(Failure) as caught:
        pricing.load_catalog(spec)

    assert expected in caught.value.message


@pytest.mark.parametrize("args", [("--prices=+5%",), ("--keep-rest",)])
def test_price_options_require_cloud(args: tuple[str, ...]) -> None:
    result = CliRunner().invoke(main, ["run", *args])

    assert result.exit_code == 2
    assert "require a cloud provider: add --cloud simulated" in " ".join(result.output.split())


def demo(*args: str) -> Result:
    return CliRunner().invoke(main, ["demo", *args])


def test_demo_names_price_book_and_excludes_unknown_prices(book: Path) -> None:
    output = demo("-v", "--prices", str(book)).stdout

    assert "cluster   prices: mine.json" in output
    assert re.search(r"created NodeClaim general-\w+ for .* from 0\.2 USD/h \(mine\.json\)", output)
    assert re.search(
        r"launched general-\w+: m5.large in us-east-1a, on-demand, 0\.2 USD/h \(mine\.json\)",
        output,
    )
    assert re.search(
        r"launched general-\w+: \S+ in us-east-1b, on-demand, price unknown \(mine\.json\)", output
    )
    assert "(prices: mine.json)" in " ".join(output.split())
    flat = " ".join(output.split())
    assert re.search(r"cost now: at least 0\.\d+ USD/h \(\d nodes? without a price\)", flat)
    assert re.search(r" s: at least 0\.\d+ USD \(\d+ nodes? without a price\)", flat)
    assert "without a price: sim:///" in flat


def test_demo_json_names_price_book() -> None:
    report = json.loads(demo("-o", "json", "--prices=-50%").stdout)

    assert report["prices"] == f"{CATALOG} -50 %, spot assumed"
    assert report["unpriced"] == []


@pytest.mark.parametrize("args", [("--keep-rest",), ("--keep-rest", "--prices", "+5%")])
def test_keep_rest_requires_file(args: tuple[str, ...]) -> None:
    result = demo(*args)

    assert result.exit_code == 2
    assert "--keep-rest requires a price file" in result.output


def test_invalid_price_file_is_one_line_error(tmp_path: Path) -> None:
    file = tmp_path / "p.json"
    file.write_text('{"m5.large": {"*": {"spot": 0}}}')
    result = demo("--prices", str(file))

    assert result.exit_code == 1
    assert result.stderr.startswith(
        "unmoor: --prices p.json: m5.large/*/spot is '0.0': zero or near-zero price; specify its"
    )
    assert result.stderr.count("\n") == 1


async def test_sim_up_uses_given_prices(book: Path, tmp_path: Path) -> None:
    async with sim_up.start_sim(tmp_path / "kubeconfig", "--prices", str(book)) as cluster:
        assert cluster.up_event["prices"] == "mine.json"
        assert len(cluster.up_event["nodes"]) == 4
        await cluster.stop()

    last = cluster.events[-1]
    zones = [node["zone"] for node in cluster.up_event["nodes"]]
    assert last["prices"] == "mine.json"
    assert last["usd_per_h_after"] == pytest.approx(0.2 * zones.count("us-east-1a"))
    assert len(last["unpriced"]) == 4 - zones.count("us-east-1a")


async def test_empty_sim_up_prints_cost_summary(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    process = await asyncio.create_subprocess_exec(
        UNMOOR, "sim", "up", "--empty", "--port=0", f"--kubeconfig={path}", "--no-controller",
        "--prices=+10%",
        stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    assert process.stdout is not None
    banner = await asyncio.wait_for(process.stdout.readuntil(b"Ctrl-C to stop"), sim_up.TIMEOUT_S)
    process.send_signal(signal.SIGTERM)
    summary, _ = await asyncio.wait_for(process.communicate(), sim_up.TIMEOUT_S)

    run_command = (
        f"unmoor run --mode standalone --cloud simulated --prices=+10% --kubeconfig {path}"
    )
    assert run_command in " ".join(banner.decode().split())
    assert b"Prices: catalog " in banner
    cost = b"cost now: 0 USD/h; at startup: 0 USD/h\nspent: 0 USD"
    assert cost in summary
