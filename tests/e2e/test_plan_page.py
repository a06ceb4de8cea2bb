"""The plan, the report and the live page in a real browser. `make screenshots` saves the images."""

import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Literal

import pytest
import pytest_asyncio
from click.testing import CliRunner
from msgspec.structs import replace
from playwright.async_api import Browser, Page, async_playwright, expect

from tests.support.analysis.partial_drains import build_cluster
from tests.support.app import usage_dumps, v1_dumps
from tests.support.app.loopback_cluster import serve_cluster
from tests.support.app.run import run_controller
from tests.support.app.sample_plans import INJECTION_PAYLOAD, halving_plan, plan_with_injection
from tests.support.app.v1_dumps import run
from tests.support.tools import require
from unmoor.analysis.plan.schema import PlanTotals
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.reports.render.page import render_page
from unmoor.reports.render.plan_wording import escape_unprintable

pytestmark = pytest.mark.asyncio(loop_scope="module")
expect.set_options(timeout=30_000)  # milliseconds; allows for a busy host

TILES = ".tile:not([hidden])"
MIN_CONTRAST = 4.5
"""WCAG 2, level AA."""
IS_FRAME_FITTED_JS = """() => {
  const { clientHeight, scrollHeight, offsetHeight } = frames[0].document.documentElement;
  return scrollHeight === clientHeight && clientHeight - offsetHeight <= 1;
}"""
LOWEST_CONTRAST_JS = """() => {
  const numbers = (color) => color.match(/[\\d.]+/g).map(Number);
  const linear = (c) => (c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4);
  const luminance = (rgb) =>
    [0.2126, 0.7152, 0.0722].reduce((sum, weight, i) => sum + weight * linear(rgb[i] / 255), 0.05);
  const background = (element) => {
    const color = numbers(getComputedStyle(element).backgroundColor);
    return color[3] === 0 ? background(element.parentElement) : color;
  };
  const ratios = [...document.querySelectorAll("body *")]
    .filter((element) => element.checkVisibility() && element.textContent)
    .map((element) =>
      luminance(numbers(getComputedStyle(element).color)) / luminance(background(element)));
  return Math.min(...ratios.map((ratio) => Math.max(ratio, 1 / ratio)));
}"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser() -> AsyncIterator[Browser]:
    chromium = require("chromium", "install it, on Debian with `apt-get install chromium`")
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(
            executable_path=chromium, args=["--disable-gpu"]
        ) as instance,
    ):
        yield instance


@pytest.fixture(scope="module")
def sample() -> str:
    result = CliRunner().invoke(main, ["plan", "--sample", "-o", "html"])
    assert result.exit_code == 0, result.output
    return result.stdout


@asynccontextmanager
async def open_page(browser: Browser, html: str, directory: Path) -> AsyncIterator[Page]:
    """Open the page as a file; fail on any console message, error, dialog or other request."""
    file = directory / "plan.html"
    file.write_text(html)
    seen: list[str] = []
    async with await browser.new_page() as page:
        page.on("console", lambda message: seen.append(message.text))
        page.on("pageerror", lambda error: seen.append(error.message))
        page.on("dialog", lambda dialog: seen.append(dialog.message))
        page.on("request", lambda request: seen.append(request.url))
        await page.goto(file.as_uri())
        yield page
    assert seen == [file.as_uri()]


async def test_slider_moves_pods_forward_and_back(browser: Browser, tmp_path: Path) -> None:
    async with open_page(browser, render_page(halving_plan(4)), tmp_path) as page:
        slider, position = page.get_by_role("slider"), page.locator("#position")

        await slider.press("ArrowRight")
        await expect(position).to_have_text("After 1 of 2: 3 nodes, 438 USD a month")
        await expect(page.locator(TILES)).to_contain_text(["removed in #1", "80%", "40%", "40%"])
        await expect(page.locator("#command")).to_contain_text("shop/web-0-0 -> node-1")
        await page.get_by_label("Next step").click()
        await expect(position).to_have_text("After 2 of 2: 2 nodes, 292 USD a month (estimate)")
        await slider.press("Home")
        await expect(position).to_have_text("Now: 4 nodes, 584 USD a month")
        await expect(page.locator(TILES)).to_contain_text(["40%"] * 4)


async def test_a_partly_drained_node_loses_its_pod(browser: Browser, tmp_path: Path) -> None:
    async with open_page(browser, run(build_cluster(), "plan", "-o", "html"), tmp_path) as page:
        tiles, slider = page.locator(TILES), page.get_by_role("slider")

        await tiles.nth(1).click()
        await expect(page.locator("#node")).to_contain_text("shop/web-0 moves to c in command 1")
        await slider.press("ArrowRight")
        await expect(tiles).to_contain_text(["removed in #1", "94%", "94%", "100%"])
        await slider.press("Home")
        await expect(tiles).to_contain_text(["75%", "69%", "81%", "100%"])


async def test_search_blockers_and_colors_change_the_map(browser: Browser, tmp_path: Path) -> None:
    async with open_page(browser, render_page(halving_plan(4)), tmp_path) as page:
        tiles = page.locator(".tile:visible")

        await page.get_by_role("searchbox").fill("WEB-2-1 m5")
        await expect(tiles).to_have_attribute("title", re.compile("^node-2,"))
        await expect(tiles).to_have_class("tile level-2")
        await page.get_by_label("Color by").select_option("cost")
        await expect(tiles).to_have_class("tile level-0")
        await page.get_by_role("searchbox").clear()
        await page.locator("#blockers button").first.click()
        await expect(tiles).to_have_attribute("title", re.compile("^node-3,"))
        await expect(tiles).to_contain_text("node-3m5.xlargeus-east-1a")
        await tiles.click()
        await expect(page.locator("#node")).to_contain_text("can't replace with a cheaper node")
        await page.locator("#blockers button").first.click()
        await expect(tiles).to_have_count(4)


async def test_injected_markup_stays_text(browser: Browser, tmp_path: Path) -> None:
    async with open_page(browser, render_page(plan_with_injection()), tmp_path) as page:
        await page.get_by_label("Next step").click()
        await page.locator(TILES).first.click()

        assert await page.locator("#node h2").text_content() == escape_unprintable(
            f"{INJECTION_PAYLOAD}node-0"
        )
        await expect(page.locator("img")).to_have_count(0)


async def test_only_commands_in_backticks_become_code(browser: Browser, tmp_path: Path) -> None:
    cautions = ("run `unmoor resume --all`", "paused: `audit` and `kubectl <img src=x>`")
    html = render_page(replace(halving_plan(2), cautions=cautions))
    async with open_page(browser, html, tmp_path) as page:
        await expect(page.locator("#cautions code")).to_have_text(
            ["unmoor resume --all", "kubectl <img src=x>"]
        )
        await expect(page.locator("#cautions")).to_contain_text("paused: `audit` and")
        await expect(page.locator("img")).to_have_count(0)


async def test_unknown_prices_and_incomplete_input_are_flagged(
    browser: Browser, tmp_path: Path
) -> None:
    plan, totals = halving_plan(2), PlanTotals(2, 2, None, None)
    nodes = tuple(replace(node, price_per_hour=None, cpu=0, memory=0) for node in plan.nodes)
    plan = replace(plan, nodes=nodes, before=totals, after=totals, bound=None, is_safe=False)
    async with open_page(browser, render_page(plan), tmp_path) as page:
        await page.get_by_label("Next step").click()

        await expect(page.locator("#position")).to_contain_text("price unknown (unverified)")
        await expect(page.locator("#cautions")).to_contain_text("NOT SAFE")
        assert "NaN" not in await page.inner_text("body")


async def test_one_of_100000_pods_on_5000_nodes_is_found(browser: Browser, tmp_path: Path) -> None:
    async with open_page(browser, render_page(halving_plan(5000, pods=20)), tmp_path) as page:
        await expect(page.locator(TILES)).to_have_count(5000)
        assert await page.locator("*").count() < 6000, "one element for a node, none for a pod"

        await page.locator("#step").press("End")
        await page.locator("#search").fill("shop/web-4998-19")

        await expect(page.locator("#position")).to_contain_text("2,500 nodes")
        await expect(page.locator(TILES)).to_contain_text(["removed", "80%"])


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("width", [1280, 390])
async def test_sample_is_readable(
    browser: Browser, sample: str, tmp_path: Path, width: int, scheme: Literal["light", "dark"]
) -> None:
    async with open_page(browser, sample, tmp_path) as page:
        await page.set_viewport_size({"width": width, "height": 1190})
        await page.emulate_media(color_scheme=scheme)
        await expect(page.locator("#position")).to_contain_text("Now: 16 nodes")
        await expect(page.locator("#cautions")).to_contain_text("assumed to surge")
        await expect(page.locator(".tile b", has_text="ip-10-0-29-153")).to_have_text(
            "ip-10-0-29-153"
        )
        assert "`" not in await page.inner_text("body")
        assert (await page.inner_text("body")).count("assumed to surge") == 1
        assert await page.locator("#map").evaluate("map => map.scrollHeight <= map.clientHeight")
        await page.locator("#step").fill("2")
        await page.locator("#step").blur()

        assert await page.evaluate("document.documentElement.scrollWidth") <= width
        assert await page.evaluate(LOWEST_CONTRAST_JS) >= MIN_CONTRAST
        red = await page.evaluate("getComputedStyle(document.body).color.match(/\\d+/)[0]")
        assert (int(red) > 127) == (scheme == "dark")
        directory = Path(os.environ.get("UNMOOR_SCREENSHOTS", tmp_path))
        await page.screenshot(path=directory / f"plan-{width}-{scheme}.png")


@pytest.mark.parametrize(("width", "scheme"), [(1280, "light"), (360, "dark")])
async def test_the_report_shows_the_change_and_the_last_day_without_scrolling(
    browser: Browser, tmp_path: Path, width: int, scheme: Literal["light", "dark"]
) -> None:
    name, days = "<img src=x onerror=alert(1)>", usage_dumps.BEFORE + usage_dumps.ADOPTED
    control = tuple(day._replace(stage=days[0].stage) for day in days)
    record = usage_dumps.encode(web=days, **{name: control})
    html = v1_dumps.run(usage_dumps.dump(record), "report", "-o", "html")

    async with open_page(browser, html, tmp_path) as page:
        await page.set_viewport_size({"width": width, "height": 1190})
        await page.emulate_media(color_scheme=scheme)

        await expect(page.locator("h2")).to_have_text(["web", name])
        await expect(page.get_by_role("columnheader", name="Change")).to_be_in_viewport(ratio=1)
        await expect(page.locator("rect.after").nth(2)).to_be_in_viewport(ratio=0.99)
        overflows = "cards => cards.map((card) => card.scrollWidth - card.clientWidth)"
        assert await page.locator(".card").evaluate_all(overflows) == [0, 0]
        assert await page.evaluate(LOWEST_CONTRAST_JS) >= MIN_CONTRAST


async def test_scale_up_node_is_shown_without_commands(browser: Browser, tmp_path: Path) -> None:
    plan = halving_plan(4)
    plan = replace(plan, commands=(), nodes=(replace(plan.nodes[1], launched_before_command=0),))
    async with open_page(browser, render_page(plan), tmp_path) as page:
        await expect(page.locator(TILES)).to_contain_text("scale-up")


async def test_live_page_fits_a_phone_and_flags_an_outdated_plan(
    browser: Browser, tmp_path: Path
) -> None:
    ref, nodes = Ref("Disruption", "consolidation-x7k2p"), ["ip-10-0-1-2.ec2.internal", "n" * 63]
    spec = {
        "nodes": [{"name": name, "uid": name} for name in nodes],
        "nodePools": {"web": {"nodes": nodes}},
    }
    actual = {"nodes": [{"name": name, "priceUSDPerHour": "0.4"} for name in nodes]}
    done = {"phase": "Succeeded", "finishedAt": "2020-01-01T00:30:00Z", "actual": actual}
    async with serve_cluster(tmp_path) as cluster, await browser.new_page() as page:
        await cluster.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        async with run_controller(cluster, "--ui-port=0", "--observe") as unmoor:
            await unmoor.wait_for_log("read the cluster")
            await page.goto(f"http://127.0.0.1:{unmoor.ports['ui_port']}/")
            # The planner runs at the lowest priority.
            await expect(page.locator("#age")).to_contain_text("The plan below", timeout=300_000)
            await expect(page.locator("#age")).not_to_contain_text("out of date")
            cluster.server.create(ref, {"metadata": {"name": ref.name}, "spec": spec})
            await cluster.api.patch(ref, {"status": done}, subresource="status")
            await page.locator("#past summary").click()

            await expect(page.locator("#past")).to_contain_text("Succeeded")
            await expect(page.locator("#age")).to_contain_text("out of date")
            for width in (1280, 360):
                await page.set_viewport_size({"width": width, "height": 900})
                await page.screenshot(path=tmp_path / f"live-{width}.png")
                await page.wait_for_function(IS_FRAME_FITTED_JS)
                assert await page.evaluate("document.documentElement.scrollWidth") <= width
            for cell in await page.locator("#past td:visible").all():
                await expect(cell).to_be_in_viewport(ratio=0.99)


async def test_live_page_opens_with_the_present_state(browser: Browser, tmp_path: Path) -> None:
    pause = {"metadata": {"annotations": {names.PAUSED: "reason=<img src=x> audit"}}}
    consolidate = {"spec": {"consolidation": {"enabled": True}}}
    async with serve_cluster(tmp_path) as cluster, await browser.new_page() as page:
        await cluster.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        await cluster.create_node_claim("m", cluster_name="shop")
        cluster.server.patch(Ref("Provisioner", "default"), pause | consolidate)
        async with run_controller(cluster, "--ui-port=0") as unmoor:
            await page.goto(f"http://127.0.0.1:{unmoor.ports['ui_port']}/")

            await expect(page.locator("#answer")).to_contain_text("<img src=x> audit")
            await expect(page.locator("#holds")).to_contain_text("pause: 1 node of default")
            await expect(page.locator("img")).to_have_count(0)
            for width in (1280, 360):
                await page.set_viewport_size({"width": width, "height": 900})
                await page.screenshot(path=tmp_path / f"status-{width}.png")
                assert await page.evaluate("document.documentElement.scrollWidth") <= width
