#!/usr/bin/env bash
# Resolves the dependencies of pyproject.toml for every platform at once and writes
# requirements/*.txt, each file with its hashes. The files contain no index URL, so pip uses the
# configured index.
#
#   hack/setup/lock.sh                        PYTHON is the interpreter to use, default python3
set -euo pipefail

uv=$(hack/setup/uv.sh)/uv

compile() { # compile <output> <input> [option...]
  local output=$1
  shift
  "$uv" pip compile --quiet --upgrade --universal --generate-hashes \
    --no-header --no-emit-index-url --no-emit-find-links "$@" --output-file "$output"
}

compile requirements/runtime.txt pyproject.toml
# The image has the CEL library on every platform.
compile requirements/image.txt pyproject.toml --extra cel --no-annotate --constraint requirements/runtime.txt
# dev.txt is constrained by runtime.txt, so both pin the same versions. Tests use every extra.
compile requirements/dev.txt pyproject.toml --group dev --all-extras --constraint requirements/runtime.txt
# The build backends of unmoor and of the CEL library, for the Containerfile.
printf '%s\n' hatchling maturin | compile requirements/build.txt - --no-annotate --constraint requirements/dev.txt
