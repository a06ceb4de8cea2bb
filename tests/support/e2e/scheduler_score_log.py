"""Reads kube-scheduler's plugin scores from its log.

Each line has one weighted score for a pod, plugin and node. Skipped plugins are absent.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

_ATTEMPT: Final = '"Attempting to schedule pod"'
_SCORE: Final = '"Plugin scored node for pod"'
type ByNode = dict[str, int]
type ByPlugin = dict[str, ByNode]
_FIELD: Final = re.compile(r'(\w+)=(?:"([^"]*)"|(\S+))')


@dataclass
class ScoreLog:
    """The scores of each pod's last attempt, from the lines logged after construction."""

    log: Path
    by_pod: dict[str, ByPlugin] = field(default_factory=dict)
    """By ``namespace/name`` of the pod."""

    def __post_init__(self) -> None:
        self._read = self.log.stat().st_size if self.log.exists() else 0

    def for_pod(self, pod: str) -> ByPlugin:
        """Return a bound pod's scores; empty if only one node was feasible."""
        with self.log.open("rb") as log:
            log.seek(self._read)
            complete, _, _ = log.read().rpartition(b"\n")
        self._read += len(complete)
        self._parse(complete.decode().splitlines())
        return self.by_pod.get(pod, {})

    def _parse(self, lines: Iterable[str]) -> None:
        for line in lines:
            is_score = _SCORE in line
            if not is_score and _ATTEMPT not in line:
                continue
            fields = {key: quoted or plain for key, quoted, plain in _FIELD.findall(line)}
            if is_score:
                by_plugin = self.by_pod[fields["pod"]].setdefault(fields["plugin"], {})
                by_plugin[fields["node"]] = int(fields["score"])
            else:
                self.by_pod[fields["pod"]] = {}
