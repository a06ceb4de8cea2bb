"""When a drifted node need not wait for another command that moves pods of its Deployment."""

from tests.support import builders
from tests.support.builders import moment, node, pdb
from tests.support.policy.tables import (
    build_view,
    command,
    deployment,
    edit,
    moved,
    pool,
    released,
    replica,
    row,
    table,
    unready,
)
from unmoor.model import names
from unmoor.policy.context import concurrency
from unmoor.policy.types import Candidate

POOL = pool({names.SURGE_BY_DEFAULT: "true"})
DECLINING = {names.SURGE: "false"}
ONE_AT_A_TIME = edit(
    pdb(min_available=None, max_unavailable=1, allowed=0),
    status={"desiredHealthy": 3, "currentHealthy": 3, "expectedPods": 4},
)


def claim(name, *, is_drifted):
    conditions = [{"type": "Drifted", "status": "True"}] if is_drifted else []
    status = {"providerID": node(name).provider_id, "conditions": conditions}
    return [node(name), edit(builders.node_claim(f"m-{name}"), status=status)]


def build(objects, options):
    """A command has moved one pod from node ``a``. Node ``b`` is next, and ``c`` has the rest."""
    running = command(spec={"moved": (moved(ready=4),), "is_concurrent": True}, age_s=60)
    hosts = claim("b", is_drifted=options.get("is_drifted", True)), claim("c", is_drifted=True)
    pods = replica("web-1"), replica("web-2", on="c"), replica("web-3", on="c")
    web = deployment(4), pods, unready("web-4", on="c")
    view = build_view([POOL, running, node("a", disruption="now"), hosts, web, objects])
    return view, Candidate(view.node("b"), view.node_claim("m-b"), POOL, view.pods_on("b"))


PROVEN = claim("c", is_drifted=False)


@table(
    row("no pod runs on the new template", "none of its new pods is ready"),
    row("one does", None, PROVEN),
    row("the node has not drifted", "none of its new pods is ready", PROVEN, is_drifted=False),
    row("a released pod locks no PDB", None, PROVEN, released(), ONE_AT_A_TIME),
)
def test_a_workload_proves_only_once_that_its_new_pods_start(objects, options, expected):
    view, candidate = build(objects, options)
    locks = concurrency.CommandLocks(view, concurrency.list_running(view), moment())

    conflict = locks.find_conflict(candidate)

    assert expected in conflict[1] if expected else conflict is None


@table(
    row("it can surge", True),
    row("it declines", False, deployment(4, annotations=DECLINING)),
    row("the node has not drifted", False, is_drifted=False),
)
def test_a_pdb_that_another_command_uses_holds_no_pod_that_can_surge(objects, options, expected):
    view, candidate = build([ONE_AT_A_TIME, objects], options)

    assert concurrency.is_pdb_in_use(view, candidate, candidate.pods[0], ONE_AT_A_TIME) == expected
