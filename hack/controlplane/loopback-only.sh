#!/usr/bin/env bash
# Runs a command in a network namespace whose only interface is loopback, so that neither it nor
# its children can reach AWS or a metadata service. Users other than root need user namespaces.
#
#   hack/controlplane/loopback-only.sh COMMAND...
set -euo pipefail

# The API server does not proxy to a pod in 127.0.0.0/8, so the interface gets a second address.
export UNMOOR_POD_ADDRESS=192.0.2.10

namespaces=(--net)
[ "$(id -u)" -eq 0 ] || namespaces+=(--map-root-user)
# shellcheck disable=SC2016  # the inner shell expands these
exec unshare "${namespaces[@]}" sh -ec \
  'ip link set lo up; ip address add "$UNMOOR_POD_ADDRESS/32" dev lo; exec "$@"' sh "${@:?name a command}"
