"""The states of the worked example in docs/contribute/engine.md."""

import msgspec

from tests.support.engine.states import (
    WEB,
    ZONES,
    instance_type,
    make_pods,
    make_state,
    make_state_node,
    pod,
    spread,
    template,
)
from unmoor.engine.cluster_state import InFlightNodeClaim
from unmoor.model.core.taint import Taint

TYPES = (
    instance_type("small", cpu=2, memory_gib=4, pods=10),
    instance_type("large", cpu=4, memory_gib=8, pods=10),
)
BOUND_POD = pod("web", node="n1", labels=WEB, cpu="1")
NODE = make_state_node("n1", ZONES[0], BOUND_POD, cpu="4", room="10")
STATE = make_state(NODE, template(types=list(TYPES)))
PODS = (
    pod("batch", cpu="3"),
    *make_pods(2, labels=WEB, cpu="1", topologySpreadConstraints=[spread()]),
    pod("db", labels={"app": "db"}, cpu="500m", memory="3Gi"),
    pod("gpu", requests={"example.com/gpu": "1"}),
)

ORDINARY = template("default", types=list(TYPES))
HEAVY = template(
    "heavy",
    types=list(TYPES),
    weight=10,
    taints=[Taint(key="dedicated", value="jobs", effect="NoSchedule")],
    remaining={"cpu": 6000},
)
IN_FLIGHT = InFlightNodeClaim(
    name="on-order",
    node_pool="default",
    requirements=ORDINARY.requirements,
    types=ORDINARY.types,
)
PROVISIONING_STATE = msgspec.structs.replace(make_state(HEAVY, ORDINARY), in_flight=(IN_FLIGHT,))
"""The second example: two Provisioners and an in-flight machine."""
PROVISIONING_PODS = (
    *(
        pod(f"job-{number}", cpu="3", tolerations=[{"key": "dedicated", "operator": "Exists"}])
        for number in range(3)
    ),
    pod("api", cpu="1500m"),
)
