#!/usr/bin/env bash
# Creates the virtual environment using only Python: hash-locked requirements, then unmoor itself,
# editable. unmoor is built by the locked build backend (--no-build-isolation), so nothing is fetched
# that requirements/dev.txt does not name.
#
#   hack/setup/venv.sh <directory>      PYTHON is the interpreter to use, default python3
set -euo pipefail

python=${PYTHON:-python3}
venv=$1

stop() {
  printf '%s\n' "$@" >&2
  exit 1
}

is_supported() { "$1" -c 'import sys; sys.exit(sys.version_info < (3, 15))'; }

command -v "$python" >/dev/null || stop \
  "unmoor needs Python 3.15 or newer, and there is no '$python' on PATH." \
  "Install one, or point to one: make PYTHON=/path/to/python3.15"
is_supported "$python" || stop \
  "unmoor needs Python 3.15 or newer, and '$python' is $("$python" --version 2>&1)." \
  "Point to a newer one: make PYTHON=/path/to/python3.15"
"$python" -c 'import ensurepip, venv' 2>/dev/null || stop \
  "'$python' cannot create virtual environments: its venv module is missing." \
  "Install the venv package of that Python, such as python3.15-venv."

export PIP_DISABLE_PIP_VERSION_CHECK=1
echo "installing requirements/dev.txt into $venv (a minute or more, once) ..." >&2

# Recreate an environment that has no pip (interrupted), whose pip points elsewhere (copied), or
# whose Python is too old.
if ! grep -qsF "$(pwd -P)/$venv/bin/python" "$venv/bin/pip" || ! is_supported "$venv/bin/python"; then
  "$python" -m venv --clear "$venv"
fi
"$venv/bin/python" -m pip install --quiet --require-hashes -r requirements/dev.txt
"$venv/bin/python" -m pip install --quiet --no-deps --no-build-isolation -e .
