"""A small API server with all invariant checkers attached."""

from collections.abc import Callable
from typing import Any

from tests.invariants.audit import AuditedWrite, AuditLog
from tests.invariants.ground_truth import InvariantTolerances
from tests.invariants.safety import InvariantChecker
from tests.support.sim.nomination_harness import STALENESS_S, NominationHarness, node_claim_body
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import MACHINES, PODS, PROVISIONERS, Resource
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.apiserver.storage import WriteRecord


class InvariantHarness(NominationHarness):
    """Checks all safety invariants, in addition to nominations."""

    def __init__(self, *, has_unlimited_capacity: bool = True) -> None:
        super().__init__(has_unlimited_capacity=has_unlimited_capacity)
        self.audit_log = AuditLog(lambda: self.time_s)
        tolerances = InvariantTolerances(watch_lag_s=STALENESS_S, staleness_s=STALENESS_S)
        self.checker = InvariantChecker(self.truth, self.audit_log, tolerances)

    def record(self, _resource: Resource[Any], _entry: WriteRecord) -> None:
        """Do nothing: the invariant checker records writes itself."""

    def messages_for(self, invariant: str) -> list[str]:
        """Return an invariant's violation messages, without the writer prefix."""
        messages = (
            violation.message
            for violation in self.checker.violations
            if violation.invariant == invariant
        )
        return [message.partition(": ")[2] for message in messages]

    def node_pool(self, **limits: str) -> None:
        """Create the default Provisioner."""
        spec = {"limits": {"resources": limits}} if limits else {}
        ref = PROVISIONERS.ref("default")
        self.server.create(ref, {"metadata": {"name": "default"}, "spec": spec})

    def pending_pod(self, name: str, cpu: str = "1", **constraints: Any) -> None:
        """Create a pod that the scheduler has marked Unschedulable."""
        self.pod(name, cpu, **constraints)
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        ref = PODS.ref(name, "default")
        self.server.patch(ref, {"status": {"conditions": [condition]}}, subresource="status")

    def node_claim(self, name: str, *types: str, writer: str = "unmoor-a") -> None:
        """Create an unlaunched Machine as unmoor."""
        ref = MACHINES.ref(name)
        body = node_claim_body(name, *types)
        self.write_as(
            writer, ApiCall("create", ref, body=body), lambda: self.server.create(ref, body)
        )

    def user_node_claim(self, name: str, *types: str) -> None:
        """Create a Machine as a user."""
        self.server.create(MACHINES.ref(name), node_claim_body(name, *types))

    def launched(self, name: str, cpu: str) -> None:
        """Record a Machine's launch as unmoor."""
        ref = MACHINES.ref(name)
        call = ApiCall("patch", ref, "status")
        self.write_as("unmoor-a", call, lambda: super(InvariantHarness, self).launched(name, cpu))

    def write_as(self, writer: str, call: ApiCall, write: Callable[[], JSON | None]) -> None:
        """Perform one write as an unmoor process."""
        self.audit_log.current_write = AuditedWrite(writer, call)
        write()
        self.audit_log.current_write = None
