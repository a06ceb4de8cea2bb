"""Shared setup for the observability logging tests."""

import io
import json
from datetime import UTC, datetime
from typing import Any

from unmoor.model.moment import Moment
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.steps.step import Step

WALL = datetime(2026, 1, 1, tzinfo=UTC)


def logged_lines(stream: io.StringIO) -> list[dict[str, Any]]:
    return [json.loads(line) for line in stream.getvalue().splitlines()]


def record(*outcomes: EffectOutcome, at_s: float = 0.0, crash: str = "", **step: Any) -> StepRecord:
    return StepRecord("termination", "a", Moment(WALL, at_s), 1, Step(**step), outcomes, crash)
