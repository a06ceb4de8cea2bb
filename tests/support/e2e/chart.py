"""Runs helm and promtool, and renders the chart in each of its modes."""

import json
import subprocess

import yaml

from hack.release.manifests import CHART, tools_directory
from tests.support.tools import require

MODES = ("observe", "beside", "standalone")
"""Each has a file of values in the chart's directory ci/."""


def find_tool(name):
    return require(str(tools_directory() / name), "run `make chart-tools`")


def run_tool(name, *args, stdin=""):
    command = [find_tool(name), *args]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)


def values_option(mode):
    return f"--values={CHART}/ci/{mode}-values.yaml"


def template(mode, values=None, *, release="unmoor", namespace="karpenter", options=()):
    """Run `helm template`. `values` are merged into those of the mode."""
    args = (release, CHART, f"--namespace={namespace}", values_option(mode), "--values=-", *options)
    return run_tool("helm", "template", *args, stdin=json.dumps(values or {}))


def render(mode, values=None, **names):
    """Return a mode's manifests, without CRDs. The arguments are those of `template`."""
    result = template(mode, values, **names)
    assert result.returncode == 0, result.stderr
    manifests = filter(None, yaml.load_all(result.stdout, yaml.CSafeLoader))
    return [manifest for manifest in manifests if manifest["kind"] != "CustomResourceDefinition"]


def get_container(manifests):
    [deployment] = (item for item in manifests if item["kind"] == "Deployment")
    return deployment["spec"]["template"]["spec"]["containers"][0]
