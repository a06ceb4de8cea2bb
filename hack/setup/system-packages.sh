#!/usr/bin/env bash
# Installs programs that tests need with apt-get, unless they are already there.
#
#   hack/setup/system-packages.sh [dbus] [systemd] [chromium] [iproute2] [iptables] [containers] [vm]
set -euo pipefail

provide() { # provide <program> <package...>
  command -v "$1" && return
  shift
  local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Acquire::Retries=3)
  [ "$(id -u)" -eq 0 ] || apt=(sudo "${apt[@]}")
  "${apt[@]}" update
  "${apt[@]}" install --no-install-recommends "$@" >/dev/null
}

for name in "$@"; do
  case $name in
    dbus) provide dbus-daemon dbus ;;
    systemd) provide /lib/systemd/systemd-logind systemd ;;
    chromium) provide chromium chromium fonts-dejavu-core ;;
    iproute2) provide ip iproute2 ;;
    iptables) provide iptables iptables ;;
    containers)
      provide buildah buildah
      provide containerd containerd
      provide runc runc
      provide /usr/lib/cni/bridge containernetworking-plugins
      provide mmdebstrap mmdebstrap
      provide ip iproute2
      provide gcc gcc libc6-dev
      ;;
    vm)
      provide qemu-system-x86_64 qemu-system-x86
      provide mke2fs e2fsprogs
      provide openssl openssl
      ;;
    *) echo "unknown package $name: choose from dbus, systemd, chromium, iproute2, iptables, containers and vm" >&2 && exit 2 ;;
  esac
done
