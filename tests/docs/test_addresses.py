"""Checks the addresses of pages that the index, messages, alerts and manifests give."""

import re

from tests.tidy import markdown, tree

ADDRESS = re.compile(r"(?<![\w./])docs/[\w/-]+\.md(?:#[\w-]+)?")
RELEASED_RUNBOOKS = (
    "docs/monitoring.md#unmoorcircuitbreakeropen",
    "docs/monitoring.md#unmoordrainstalled",
    "docs/monitoring.md#unmoorhandoverunserved",
    "docs/monitoring.md#unmoorinterruptionqueuelag",
    "docs/monitoring.md#unmoorlaunchesfailing",
    "docs/monitoring.md#unmoornoleader",
    "docs/monitoring.md#unmoorreconcilesfailing",
)
"""The runbooks in the alerts of releases 0.2.0 to 0.4.0, which a Prometheus may still evaluate."""


def find_broken(addresses, tmp_path):
    page = tmp_path / "links.md"
    page.write_text("\n".join(f"[link]({tree.ROOT / address})" for address in addresses))
    return [link.removeprefix(f"{tree.ROOT}/") for link in markdown.broken_links(page, tree.ROOT)]


def test_runbooks_of_released_alerts_lead_to_a_page(tmp_path):
    assert find_broken([*RELEASED_RUNBOOKS, "docs/gone.md"], tmp_path) == ["docs/gone.md"]


def test_addresses_in_the_product_lead_to_a_page(tmp_path):
    addresses = {
        address
        for file in tree.files()
        if tree.relative(file).startswith(("src/", "charts/", "deploy/"))
        and file.suffix in {".py", ".yaml", ".tpl", ".txt", ".service"}
        for address in ADDRESS.findall(file.read_text())
    }

    assert "docs/operate/monitoring.md#unmoornoleader" in addresses
    assert find_broken(addresses, tmp_path) == []


def test_the_index_links_to_every_page():
    docs = tree.ROOT / "docs"
    links = markdown.LINK.findall((docs / "README.md").read_text())
    linked = {link.partition("#")[0] for link in links}
    pages = {str(page.relative_to(docs)) for page in docs.rglob("*.md")}

    # monitoring.md only forwards the runbooks of released alerts.
    assert pages - linked == {"README.md", "monitoring.md"}
