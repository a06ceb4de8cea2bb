#!/usr/bin/env bash
# Puts what the tests on real nodes run into a directory, and keeps what is up to date.
# It needs root, micromamba and `hack/setup/system-packages.sh containers`, but no image registry.
#
#   hack/nodes/build.sh DIRECTORY [vm | apps]
set -euo pipefail

# This version works with the control plane, and still supports cgroup v1.
readonly kubelet_version=1.34.3
readonly python_version=3.15
readonly base_packages=ca-certificates,tzdata,libstdc++6
readonly vm_packages=libstdc++6,systemd-sysv,dbus,linux-image-cloud-amd64,iproute2,containerd,containernetworking-plugins
readonly sushy_version=2.2.0

fail() { echo "hack/nodes/build.sh: $*" >&2; exit 1; }

cd "$(dirname "$0")/../.."
dir=${1:?name a directory}
mkdir -p "$dir"
stage=$(mktemp -d "$dir/stage.XXXXXX")
trap 'rm -rf --one-file-system "$stage"' EXIT

# Runs buildah with a storage of its own. Its mounts and its cache in /var/lib end with the command.
builder() {
  TMPDIR=$stage unshare --mount sh -ec 'mount -t tmpfs none /var/lib; exec buildah "$@"' sh \
    --root "$stage/storage" --runroot "$stage/run" --storage-driver overlay "$@"
}

import_image() { # import_image <name> <directory or archive with the root file system> <entry point> [option...]
  local container
  container=$(builder from scratch)
  builder add --quiet "$container" "$2" /
  builder config --env PATH=/usr/local/bin:/usr/bin:/bin --entrypoint "$3" "${@:4}" "$container"
  builder commit --quiet --rm "$container" "localhost/$1:test" >/dev/null
}

export_image() { builder push --quiet "localhost/$1:test" "docker-archive:$stage/$1.tar:localhost/$1:test"; }

download() { # download <directory in the stage> <package of conda-forge> [argument...]
  command -v micromamba >/dev/null || fail "install micromamba, which downloads $2."
  [ -d "$stage/$1" ] ||
    micromamba create --quiet --yes --prefix "$stage/$1" --override-channels --channel conda-forge "${@:2}"
}

download_node_program() {
  download conda "kubernetes-node==$kubelet_version" --no-deps
  cp -L "$stage/conda/bin/$1" "$stage/$1"
}

build_kubelet() { download_node_program kubelet; }

build_kube-proxy() { download_node_program kube-proxy; }

bootstrap() { # bootstrap <archive> <packages>
  local mirror suite
  # shellcheck disable=SC2016  # apt expands these
  read -r mirror suite < <(apt-get indextargets --format '$(REPO_URI) $(RELEASE)' 'Label: Debian') ||
    fail "apt knows no Debian mirror; run apt-get update on Debian 12."
  apt-config dump Acquire::http Acquire::https >"$stage/apt.conf"
  # Debian 12's own Python is too old for unmoor.
  download python "python=$python_version" pip --relocate-prefix /opt/python
  TMPDIR=$stage unshare --mount mmdebstrap --quiet --variant=essential --include="$2" \
    --aptopt="$stage/apt.conf" --aptopt='Acquire::Retries "3"' --dpkgopt=force-unsafe-io \
    --customize-hook="copy-in $stage/python /opt" \
    --customize-hook='ln -s /opt/python/bin/python /opt/python/bin/python3 /opt/python/bin/python3.15 /opt/python/bin/pip "$1/usr/local/bin"' \
    --customize-hook='rm "$1/etc/apt/apt.conf.d/99mmdebstrap"' "$suite" "$stage/$1" "$mirror"
}

build_base() { bootstrap base.tar "$base_packages"; }

# This kernel has NVMe and ext4 built in, so it needs no initrd.
build_vm() { INITRD=No bootstrap vm.tar "$vm_packages"; }

# The virtual machine cannot reach a package index.
build_wheels() {
  local download=(python3 -m pip download --quiet --python-version "$python_version" --only-binary :all: --dest "$stage/wheels")
  "${download[@]}" --requirement requirements/runtime.txt --requirement requirements/build.txt
  "${download[@]}" "$(grep -o '^editables==[^ ]*' requirements/dev.txt)" # pyproject.toml requires it for every build
}

build_sushy() {
  python3 -m venv "$stage/sushy"
  "$stage/sushy/bin/pip" install --quiet "sushy-tools==$sushy_version"
}

build_pod() {
  mkdir "$stage/pod"
  gcc -static -o "$stage/pod/pod" hack/nodes/pod.c
  import_image pod "$stage/pod" '["/pod"]'
  export_image pod
}

# The package is only unpacked, because installing it would start a server on this machine.
build_nginx() {
  local root=$stage/nginx apt=(apt-get -qq -o Acquire::Retries=3 -o APT::Sandbox::User=root)
  (cd "$stage" && { "${apt[@]}" download nginx || { "${apt[@]}" update && "${apt[@]}" download nginx; }; })
  dpkg-deb --extract "$stage"/nginx_*.deb "$root"
  ldd "$root/usr/sbin/nginx" | grep -o '/[^ ]*' | xargs cp --dereference --parents --target-directory="$root"
  mkdir -p "$root"/{etc,run,var/lib/nginx}
  echo 'nobody:x:65534:65534::/:' >"$root/etc/passwd"
  echo 'nogroup:x:65534:' >"$root/etc/group"
  gcc -static -o "$root/pod" hack/nodes/pod.c
  import_image nginx "$root" '["/pod"]' --stop-signal SIGQUIT
  export_image nginx
}

pip_setting() { python3 -m pip config list | sed -n "s/^[^=]*\.$1='\(.*\)'$/\1/p" | head -n 1; }

build_unmoor() {
  # pip in the build uses this machine's package index and certificates.
  local index certificates
  index=$(pip_setting index-url) certificates=$(pip_setting cert)
  printf '[global]\ncert = /etc/pip.crt\n%s\n' "${index:+index-url = $index}" >"$stage/pip.conf"
  import_image base "$dir/base.tar" '[]'
  builder bud --quiet --isolation chroot --pull-never --build-arg BASE=localhost/base:test \
    --volume "$stage/pip.conf:/etc/pip.conf:ro" \
    --volume "${certificates:-/etc/ssl/certs/ca-certificates.crt}:/etc/pip.crt:ro" \
    --file Containerfile --tag localhost/unmoor:test . >/dev/null
  export_image unmoor
}

provide() { # provide <file> <description of its inputs>
  [ -e "$dir/$1" ] && [ "$(cat "$dir/$1.inputs" 2>/dev/null)" = "$2" ] && return
  echo "building $dir/$1" >&2
  "build_${1%.tar}"
  rm -rf "${dir:?}/$1"
  mv "$stage/$1" "$dir/$1"
  echo "$2" >"$dir/$1.inputs"
}

digest() { find "$@" -name __pycache__ -prune -o -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum; }

provide kubelet "$kubelet_version"
provide pod.tar "$(digest hack/nodes/pod.c)"
if [ "${2:-}" = vm ]; then
  provide vm.tar "$python_version $vm_packages $(declare -f bootstrap build_vm | sha256sum)"
  provide wheels "$(digest requirements)"
  provide sushy "$sushy_version $(python3 --version)"
elif [ "${2:-}" = apps ]; then
  provide kube-proxy "$kubelet_version"
  provide nginx.tar "$(digest hack/nodes/pod.c) $(declare -f build_nginx | sha256sum)"
fi
if [ "${2:-}" != vm ]; then
  provide base.tar "$python_version $base_packages"
  provide unmoor.tar "$python_version $base_packages $(digest Containerfile requirements pyproject.toml README.md LICENSE examples src)"
fi
