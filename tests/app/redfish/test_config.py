"""The file that maps nodes to BMCs. No test here opens a connection."""

import pytest

from unmoor.app.redfish.config import RedfishConfig, RedfishError

VALID = """\
defaults:
  username: unmoor
  password: 'hidden'
  system: /redfish/v1/Systems/1
nodes:
  a: {address: "https://a.invalid"}
"""


def load(tmp_path, text, encoding="utf-8"):
    (tmp_path / "redfish.yaml").write_text(text, encoding)
    return RedfishConfig(tmp_path / "redfish.yaml")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_entry_inherits_defaults_and_hides_its_password(tmp_path, encoding):
    system = load(tmp_path, VALID.replace("\n", "\r\n"), encoding).get_system("a")

    assert system.url == "https://a.invalid/redfish/v1/Systems/1"
    assert system.credentials.reveal() == "unmoor:hidden"
    assert "hidden" not in repr(system)


@pytest.mark.parametrize(
    ("entry", "problem"),
    [
        ("c: {}", "no such entry"),
        ("b: {}", "address is missing"),
        ("b:", "address is missing"),
        ("b: {}\n  b: {address: 'https://b.invalid'}", "the entry appears twice"),
        ("b: {password: hidden, password: hidden}", "password appears twice here"),
        ("b: {address: 'https://b..invalid'}", "address must be https"),
        ("b: {address: 'https://b.invalid', tlsServerName: a..b}", "must be a host name"),
        (f"b: {{address: 'https://b.invalid', fingerprint: {'ab' * 20}}}", "SHA-256 fingerprint"),
        ("b: {address: 'https://b.invalid', fingerprint: }", "SHA-256 fingerprint"),
        ("b: hidden", "only the fields"),
        ("b: {password: half,hidden}", "only the fields"),
        ("b: {address: 'http://b.invalid'}", "address must be https"),
        ("b: {address: 'https://u:hidden@b.invalid'}", "address must be https"),
        ("b: {address: 'https://b.invalid:99999'}", "invalid host or port"),
        ("b: {address: 'https://b.invalid', system: 1}", "system must be a path"),
        ("b: {address: 'https://b.invalid', password: 0123}", "single quotes"),
        ("b: {address: 'https://b.invalid', verifyUUID: }", "true or false"),
    ],
)
def test_invalid_entry_affects_only_its_node(tmp_path, entry, problem):
    config = load(tmp_path, f"{VALID}  {entry}\n")

    with pytest.raises(RedfishError, match=f"nodes.b in .*{problem}") as raised:
        config.get_system("b")
    assert "hidden" not in str(raised.value)
    assert config.get_system("a").origin == "https://a.invalid"


DIGEST = bytes(range(160, 192))


@pytest.mark.parametrize(
    "text",
    [
        DIGEST.hex(),
        DIGEST.hex(" "),
        DIGEST.hex(":").upper(),
        f"sha256:{DIGEST.hex()}",
        f"sha256 Fingerprint={DIGEST.hex(':').upper()}",
    ],
)
def test_fingerprint_is_read_as_tools_print_it(tmp_path, text):
    config = load(tmp_path, f"{VALID}  b:\n    address: https://b.invalid\n    fingerprint: {text}")

    assert config.get_system("b").fingerprint == DIGEST
    assert not config.get_system("a").fingerprint


def test_entry_overrides_a_merged_field(tmp_path):
    text = VALID.replace("a: {", "a: &a {username: other, ")
    config = load(tmp_path, text + "  b: {address: 'https://b.invalid', <<: *a}\n")

    system = config.get_system("b")
    assert (system.origin, system.credentials.reveal()) == ("https://b.invalid", "other:hidden")


@pytest.mark.parametrize("node", ["a", "b"])
def test_one_system_in_two_spellings_is_rejected_for_both_nodes(tmp_path, node):
    entry = "b: {address: 'https://A.invalid:443/', system: /redfish/v1/systems/1/}"

    with pytest.raises(RedfishError, match="same address and system"):
        load(tmp_path, f"{VALID}  {entry}\n").get_system(node)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "expected one YAML document"),
        (f"{VALID}---\n{VALID}", "expected one YAML document"),
        (f"{VALID}nodes: {{}}\n", 'one mapping "nodes"'),
        (VALID.replace("'hidden'", "*hidden"), "line 3"),
        (VALID.replace("'hidden'", "!hidden"), "line 3"),
        (VALID.replace("'hidden'", "{{ hidden }}"), "a key is not text"),
    ],
    ids=["empty", "two documents", "repeated mapping", "alias", "tag", "template"],
)
def test_old_entries_are_not_used_once_the_file_is_invalid(tmp_path, text, problem):
    config = load(tmp_path, VALID)
    (tmp_path / "redfish.yaml").write_text(text)

    for _ in range(2):
        with pytest.raises(RedfishError, match=problem) as raised:
            config.get_system("a")
        assert "hidden" not in str(raised.value)
