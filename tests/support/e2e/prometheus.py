"""Runs a real Prometheus on loopback."""

import subprocess
from contextlib import contextmanager

import yaml

from tests.support import ports
from tests.support.e2e.chart import find_tool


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
