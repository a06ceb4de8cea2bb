"""How fast interruptions are handled: a flood of messages, and single warnings in a large cluster.

This process serves SQS. The API server and the controller have a process each.
"""

import json
import os
import subprocess
import sys
import threading
import time
from itertools import count, islice

from tests.bench.harness import GIB, ROOT, Benchmark, Figure, start_server
from tests.bench.instruments import percentile
from tests.support.aws import events, fake

QUEUE = "interruptions"
FLOODED_NODES = 1_000
PODS_PER_FLOODED_NODE = 10
MAX_PODS = 100_000
LIMIT_S = 1800


class Queue:
    """The SQS actions in memory. moto would be the bottleneck with a thousand messages."""

    def __init__(self, aws):
        self.messages = {}
        self._ids = count()
        self._changed = threading.Condition()
        aws.handlers |= {
            "sqs:GetQueueUrl": lambda _: {"QueueUrl": f"{aws.endpoint}/{QUEUE}"},
            "sqs:SendMessage": lambda params: self.send(params["MessageBody"]),
            "sqs:ReceiveMessage": self._receive,
            "sqs:DeleteMessage": self._delete,
            "ec2:DescribeInstanceStatus": lambda _: {},
        }

    def send(self, body):
        with self._changed:
            self.messages[str(next(self._ids))] = (body, 0.0)
            self._changed.notify_all()
        return {}

    def _visible(self):
        now = time.monotonic()
        return list(islice((key for key, (_, at) in self.messages.items() if at <= now), 10))

    def _receive(self, params):
        with self._changed:
            keys = self._changed.wait_for(self._visible, params["WaitTimeSeconds"])
            bodies = {key: self.messages[key][0] for key in keys}
            visible_at = time.monotonic() + params["VisibilityTimeout"]
            self.messages |= {key: (body, visible_at) for key, body in bodies.items()}
        return {
            "Messages": [
                {"MessageId": key, "ReceiptHandle": key, "Body": body}
                for key, body in bodies.items()
            ]
        }

    def _delete(self, params):
        with self._changed:
            self.messages.pop(params["ReceiptHandle"], None)
        return {}


def _measure(aws, scenario, nodes, pods):
    queue, url = Queue(aws), f"{aws.endpoint}/{QUEUE}"
    with start_server("tests.bench.interrupted_cluster", scenario, str(nodes), str(pods)) as (
        line,
        _,
    ):
        if scenario == "flood":
            for instance_id in json.loads(line)["instances"]:
                queue.send(events.spot_warning(instance_id))
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("AWS_")}
        process = subprocess.run(
            [sys.executable, "-m", "tests.bench.interrupted_controller", scenario, QUEUE, url],
            cwd=ROOT,
            env=inherited | aws.env,
            input=line,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
            timeout=LIMIT_S,
        )
    return json.loads(process.stdout) | {"left": len(queue.messages)}


def run(size):
    nodes = min(size.nodes, FLOODED_NODES)
    with fake.serving() as aws:
        return {
            "flood": _measure(aws, "flood", nodes, min(size.pods, nodes * PODS_PER_FLOODED_NODE)),
            "warnings": _measure(aws, "warnings", size.nodes, min(size.pods, MAX_PODS)),
        }


def read(raw):
    flood, warnings = raw["flood"], raw["warnings"]
    yield Figure("flood: messages", flood["messages"], "")
    yield Figure("flood: time to handle all", flood["wall_s"], "s")
    yield Figure("flood: CPU time of the controller", flood["cpu_s"], "s")
    yield Figure("flood: Machines that were not deleted", flood["lost"], "", counts_errors=True)
    yield Figure("flood: messages left in the queue", flood["left"], "", counts_errors=True)
    first, *later = warnings["launch_s"]
    yield Figure("warning to launch, first after startup", first, "s")
    yield Figure("warnings after the first", len(later), "")
    yield Figure("warning to launch, median", percentile(sorted(later), 50), "s")
    yield Figure("warning to launch, slowest", max(later), "s")
    yield Figure("longest completed consolidation pass", warnings["pass_s"], "s")
    yield Figure("peak memory of the controller", warnings["peak_mb"] / GIB, "GiB")
    yield Figure(
        "steps that crashed", flood["crashes"] + warnings["crashes"], "", counts_errors=True
    )


BENCHMARK = Benchmark("interruption", run, read)
