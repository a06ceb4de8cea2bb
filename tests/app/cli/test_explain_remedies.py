"""The fixes that ``unmoor explain node`` suggests, from a dump to the output."""

from click.testing import CliRunner

from tests.support.app.kubectl_dumps import encode_list, obj
from tests.support.app.node_group_dumps import pod
from tests.support.app.v1_dumps import member, node_pool
from unmoor.app.cli import main


def test_the_setting_that_keeps_a_node_is_named_once():
    settings = obj("ConfigMap", "karpenter-global-settings", data={"unmoor.evictionCost": "24h"})
    settings["metadata"]["namespace"] = "karpenter"
    dump = encode_list(settings, node_pool(), *member("a"), pod("solo-0", "a"))

    result = CliRunner().invoke(main, ["explain", "node/a", "--from=-"], input=dump)

    text = " ".join(result.output.split())
    assert "Fix: lower unmoor.evictionCost" in text, text
    assert "or lower unmoor.evictionCost" not in text
