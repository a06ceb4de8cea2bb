"""Runs a real Prometheus on loopback."""

import asyncio
import subprocess
from contextlib import contextmanager, suppress

import yaml

from tests.support import ports
from tests.support.e2e.chart import CHART, find_tool
from unmoor.app.operator.prometheus import PrometheusClient
from unmoor.runtime.ports import Unreachable


@contextmanager
def run_prometheus(directory, rules, scrape_configs=()):
    """Yield the URL of a server that scrapes and evaluates every second. It may not be up yet."""
    config = {
        "global": {"evaluation_interval": "1s", "scrape_interval": "1s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": list(scrape_configs),
    }
    (directory / "rules.yaml").write_text(yaml.dump({"groups": [{"name": "a", "rules": rules}]}))
    (directory / "config.yaml").write_text(yaml.dump(config))
    address = f"127.0.0.1:{ports.free()}"
    flags = ["--config.file=config.yaml", "--storage.tsdb.path=data"]
    command = [find_tool("prometheus"), *flags, f"--web.listen-address={address}"]
    with subprocess.Popen(command, cwd=directory) as process:
        try:
            yield f"http://{address}"
        finally:
            process.kill()


@contextmanager
def watching_alerts(directory, port):
    """Yield a function that tells whether an alert of the chart fires, without its delay."""
    [group] = yaml.safe_load((CHART / "files/alerts.yaml").read_text())["groups"]
    rules = [rule | {"for": "0s"} for rule in group["rules"]]
    scrape = {"job_name": "unmoor", "static_configs": [{"targets": [f"127.0.0.1:{port}"]}]}
    with run_prometheus(directory, rules, [scrape]) as url:

        def is_firing(alert, matchers=""):
            with suppress(Unreachable):
                query = f'ALERTS{{alertname="{alert}",{matchers}}}'
                return bool(asyncio.run(PrometheusClient(url).query(query)))
            return False

        yield is_firing
