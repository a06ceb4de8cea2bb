"""The log in a terminal is laid out for reading, and says what the controller sees."""

import io
import json
import os
import subprocess
import sys

import pytest
import structlog

from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.policy.priced_cluster import SMALL, consolidating_pool, node
from unmoor.app.observability import logging
from unmoor.app.observability.log_messages import DISRUPTION_RECONCILER
from unmoor.app.observability.pool_log import PoolLog, log_pools
from unmoor.model import names
from unmoor.runtime.trace import StepRecord


@pytest.fixture
def stream(monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    buffer = io.StringIO()
    logging.configure_logging(level="info", log_format="terminal", stream=buffer)
    yield buffer
    structlog.reset_defaults()


def test_sentences_are_wrapped_and_stay_text(stream):
    structlog.get_logger().warning("needs attention", node="a\x1b[2J", because="word " * 12)

    assert [line[9:] for line in stream.getvalue().splitlines()] == [
        r"WARNING: needs attention: node=a\x1b[2J",
        " ".join(["word"] * 10),
        "word word",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("log_format", "is_terminal", "is_json"),
    [("auto", True, False), ("auto", False, True), ("json", True, True)],
)
def test_json_stays_unless_the_output_is_a_terminal(log_format, is_terminal, is_json):
    script = (
        "import structlog; from unmoor.app.cli.service import ServiceOutput; "
        f"ServiceOutput('text', 'info', '{log_format}'); structlog.get_logger().info('ready')"
    )
    reader, writer = os.openpty() if is_terminal else os.pipe()
    subprocess.run([sys.executable, "-c", script], stderr=writer, check=True)
    line = os.read(reader, 1000).decode()
    os.close(reader)
    os.close(writer)

    assert (json.loads(line)["message"] if is_json else line[9:].strip()) == "ready"


def test_pools_and_each_reason_to_keep_nodes_are_logged_once(stream):
    pool = consolidating_pool()
    pool.metadata.annotations[names.PAUSED] = "audit"
    env = FakeEnvironment(pool, *node("a", SMALL), *node("b", SMALL))
    observer = PoolLog()
    observer.view = env.view

    log_pools(env.view)
    for _ in range(3):
        step = env.step(DISRUPTION, "all")
        observer(StepRecord(DISRUPTION_RECONCILER, "all", env.moment, 0, step))

    text = " ".join(stream.getvalue().split())
    assert "found pool: pool=default it has 2 nodes" in text
    assert text.count("keeping nodes: pool=default, nodes=2, reason=paused For example:") == 1
