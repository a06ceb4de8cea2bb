#!/usr/bin/env bash
# Runs containerd and a kubelet as one node, with the files that tests/support/e2e/real_nodes.py
# has written to the directory. Killing this process powers the node off.
#
#   hack/nodes/boot.sh DIRECTORY KUBELET_FLAG...    inside hack/nodes/run.sh
set -euo pipefail

directory=$1
name=${directory##*/}

list_cgroups() { awk -F: '$2 != "" { print $2, $3 }' /proc/self/cgroup; }

if [ $$ -ne 1 ]; then
  # The node's cgroups are below the current ones, so the limits of the caller still apply.
  while read -r controllers path; do
    parent=/sys/fs/cgroup/${controllers#name=}$path
    cgroup=$parent/$UNMOOR_NODES_CGROUP-$name
    mkdir -p "$cgroup"
    if [ "$controllers" = cpuset ]; then
      cat "$parent/cpuset.cpus" >"$cgroup/cpuset.cpus"
      cat "$parent/cpuset.mems" >"$cgroup/cpuset.mems"
    fi
    echo $$ >"$cgroup/cgroup.procs"
  done <<<"$(list_cgroups)"
  exec nsenter --net="/run/netns/$name" \
    unshare --mount --uts --ipc --cgroup --pid --mount-proc --kill-child "$0" "$@"
fi

echo "$name" >/proc/sys/kernel/hostname # of the node's own UTS namespace
mount -n -t tmpfs none /run
mount -n -t tmpfs none /sys/fs/cgroup
while read -r controllers _; do
  target=/sys/fs/cgroup/${controllers#name=}
  mkdir "$target"
  mount -n -t cgroup -o "${controllers/#name=/none,name=}" none "$target"
done <<<"$(list_cgroups)"
for path in lib log; do
  mkdir -p "$directory/$path"
  mount -n --bind "$directory/$path" "/var/$path"
done
# The kubelet writes these settings, which are the machine's. It gets scratch files instead.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
  kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
  cat "/proc/sys/$setting" >"/run/${setting##*/}"
  mount -n --bind "/run/${setting##*/}" "/proc/sys/$setting"
done
mount -n --make-rshared /

containerd --config "$directory/containerd.toml" 2>>"$directory/containerd.log" &
until ctr version >/dev/null 2>&1; do
  kill -0 $!
  sleep 0.5
done
for image in $IMAGES; do
  ctr --namespace k8s.io images import "$UNMOOR_NODES_CACHE/$image.tar"
done
"$UNMOOR_NODES_CACHE/kubelet" --config="$directory/kubelet.json" --kubeconfig="$directory/kubeconfig" "${@:2}" &
wait -n
