#!/usr/bin/env bash
# Installs uv into .cache/uv unless it is there, and prints the directory of the program.
# `make lock` and the test of the README's installation need it.
#
#   hack/setup/uv.sh      PYTHON is the interpreter to use, default python3
set -euo pipefail

uv_version=0.14.1
venv=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/.cache/uv

if [ "$("$venv/bin/uv" --version 2>/dev/null | cut -d' ' -f2)" != "$uv_version" ]; then
  "${PYTHON:-python3}" -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet "uv==$uv_version" >&2
fi
echo "$venv/bin"
