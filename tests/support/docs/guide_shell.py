"""Runs the shell blocks of a guide against a cluster, as a reader would."""

import os

from hack.docs import tutorial
from tests.support import controlplane, ports
from tests.support.docs import guides
from tests.support.e2e.deployment import UNMOOR
from tests.tidy import tree

BLOCK_TIMEOUT_S = 600
PREAMBLE = r"""
set -o pipefail
cd "$HOME"
ln -s "$CLONE/charts" "$CLONE/deploy" "$CLONE/examples" .
is_ready() (
  exec 3<>"/dev/tcp/127.0.0.1/$HEALTH_PORT" && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 &&
    grep -q '^HTTP/1.[01] 200' <&3
)
stop_controller() {
  [ -z "${controller:-}" ] || { kill "$controller" && wait "$controller"; }
  controller=
}
# A reader leaves `unmoor run` running in another terminal, and ends a watch with Ctrl-C.
unmoor() {
  if [ "$1" != run ]; then "$UNMOOR" "$@"; return; fi
  stop_controller
  "$UNMOOR" "$@" --address 127.0.0.1 --metrics-port 0 --health-port "$HEALTH_PORT" &
  controller=$!
  until is_ready 2>/dev/null; do kill -0 "$controller"; sleep 0.5; done
}
kubectl() {
  if [[ $* != *--watch* ]]; then command kubectl "$@"; return; fi
  timeout 2 kubectl "$@" || [ $? = 124 ]
}
"""


def to_script(block):
    """Fill in the placeholders of a block, and make it succeed if it fails as documented."""
    commands = block.commands.replace("node/NAME", "node/$node")
    commands = commands.replace("REGISTRY/", "registry.invalid/")
    if block.note == guides.EXITS_WITH_1:
        commands = f"status=0\n({commands}) || status=$?\n[ $status = 1 ]\n"
    return tutorial.Block("", commands, ())


def run_in_bash(blocks, home, kubeconfig, *tool_directories):
    """Run the blocks in one shell, in which `$node` stands for the NAME of a node."""
    path = (UNMOOR.parent, controlplane.binaries_or_skip(), *tool_directories, os.defpath)
    environment = {
        "PATH": os.pathsep.join(map(str, path)),
        "HOME": str(home),
        "CLONE": str(tree.ROOT),
        "UNMOOR": str(UNMOOR),
        "KUBECONFIG": str(kubeconfig),
        "HEALTH_PORT": str(ports.free()),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    script = (guides.ShellBlock("", PREAMBLE), *blocks, guides.ShellBlock("", "stop_controller"))
    tutorial.run_blocks(list(map(to_script, script)), environment, BLOCK_TIMEOUT_S)
