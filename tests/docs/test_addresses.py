"""Checks the addresses of pages that the index, messages, alerts and manifests give."""

import re

from tests.tidy import markdown, tree

ADDRESS = re.compile(r"(?<![\w./])docs/[\w/-]+\.md(?:#[\w-]+)?")


def find_broken(addresses, tmp_path):
    page = tmp_path / "links.md"
    page.write_text("\n".join(f"[link]({tree.ROOT / address})" for address in addresses))
    return [link.removeprefix(f"{tree.ROOT}/") for link in markdown.broken_links(page, tree.ROOT)]


def test_addresses_in_the_product_lead_to_a_page(tmp_path):
    addresses = {
        address
        for file in tree.files()
        if tree.relative(file).startswith(("src/", "charts/", "deploy/"))
        and file.suffix in {".py", ".yaml", ".tpl", ".txt", ".service"}
        for address in ADDRESS.findall(file.read_text())
    }

    assert "docs/operate/monitoring.md#unmoornoleader" in addresses
    assert find_broken([*addresses, "docs/gone.md"], tmp_path) == ["docs/gone.md"]


def test_the_index_links_to_every_page():
    docs = tree.ROOT / "docs"
    links = markdown.LINK.findall((docs / "README.md").read_text())
    linked = {link.partition("#")[0] for link in links}
    pages = {str(page.relative_to(docs)) for page in docs.rglob("*.md")}

    assert pages - linked == {"README.md"}
