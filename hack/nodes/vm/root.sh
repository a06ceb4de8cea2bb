#!/usr/bin/env bash
# Unpacks the root file system of the virtual machine, and adds a kubelet, the units beside this
# script and a copy of the repository in /root/unmoor.
#
#   hack/nodes/vm/root.sh DIRECTORY    inside hack/nodes/run.sh --vm
set -euo pipefail
cd "$(dirname "$0")/../../.."

root=${1:?name a directory}
mkdir -p "$root"/{root/unmoor,var/log/journal}
tar -x -f "$UNMOOR_NODES_CACHE/vm.tar" -C "$root" --exclude='./usr/share/'{doc,locale,man}
cp -r "$UNMOOR_NODES_CACHE"/{kubelet,pod.tar,wheels} "$root/opt"
tar -c --exclude=__pycache__ requirements pyproject.toml README.md LICENSE deploy examples src |
  tar -x -C "$root/root/unmoor"
printf '[global]\nno-index = true\nfind-links = /opt/wheels\n' >"$root/etc/pip.conf"

# mmdebstrap has copied these from the machine that built the image.
: >"$root/etc/resolv.conf"
echo '127.0.0.1 localhost' >"$root/etc/hosts"
# Without an ID, systemd would enable every unit at the first boot.
tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
ln -sf /etc/node/containerd.toml "$root/etc/containerd/config.toml"

cp hack/nodes/vm/*.{service,socket} "$root/etc/systemd/system"
chroot "$root" systemctl --quiet --root=/ enable network.service kubelet.service shell.socket
# Every unit takes seconds to start under emulation.
chroot "$root" systemctl --quiet --root=/ mask {getty,timers}.target {,serial-}getty@.service \
  {getty-static,modprobe@,ldconfig,kmod-static-nodes}.service systemd-udevd-{control,kernel}.socket \
  systemd-{udevd,udev-trigger,sysusers,binfmt,pstore,journal-catalog-update}.service \
  {dev-hugepages,sys-kernel-debug,sys-kernel-tracing}.mount
