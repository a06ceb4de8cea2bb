"""Reads the daily record for the live page. Only the leader has it otherwise."""

from math import inf

import msgspec

from unmoor.analysis import usage_report
from unmoor.lifecycle.usage.controller import get_ref
from unmoor.model import usage_record
from unmoor.model.cluster import ConfigMap
from unmoor.model.core.meta import without_nulls
from unmoor.model.moment import MINUTE
from unmoor.model.state.observations import ProblemKind
from unmoor.reports.render import usage_wording
from unmoor.runtime.errors import to_problem
from unmoor.runtime.operator import Operator
from unmoor.runtime.ports import PortError

MAX_AGE_S = MINUTE


class RecordCache:
    """The summary of each pool, which is read at most once a minute while the page is open."""

    def __init__(self, controller: Operator) -> None:
        self._controller = controller
        self._read_at = -inf
        self._sections: list[dict[str, object]] = []

    async def get_sections(self) -> list[dict[str, object]]:
        """Return a text and the rows of a table for each pool, or a text with the problem."""
        now = self._controller.ports.clock.now()
        if now.mono - self._read_at >= MAX_AGE_S:
            self._read_at = now.mono
            try:
                report = usage_report.build_report(
                    await self._read(), self._controller.store, now.wall
                )
            except (usage_record.RecordError, PortError) as error:
                self._sections = [{"text": f"The daily record cannot be read: {error}", "rows": []}]
            else:
                self._sections = [
                    {
                        "text": " ".join(usage_wording.describe_pool(pool)),
                        "rows": usage_wording.build_table(pool) if pool.changes else [],
                    }
                    for pool in report.pools
                ]
        return self._sections

    async def _read(self) -> usage_record.Record:
        ref = get_ref(self._controller.store)
        try:
            body = await self._controller.ports.api.get(ref)
        except PortError as error:
            if to_problem(error, ref).kind is not ProblemKind.NOT_FOUND:
                raise
            return usage_record.EMPTY
        return usage_record.read(msgspec.convert(without_nulls(body), ConfigMap))
