#!/usr/bin/env bash
# Builds Karpenter with its kwok provider, and copies its CRDs. Each numbered
# directory here pins one minor version, and $UNMOOR_KARPENTER_VERSION selects
# it. They are Go modules of their own because Karpenter needs other versions of
# the Kubernetes libraries than the control plane.
#
#   build.sh           build it unless it is built
#   build.sh --check   is it built for this go.sum? Exit status 0 or 1
#   build.sh --where   print the directory with `karpenter` and `crds/`
#   build.sh --aws ... the same for the AWS provider, which aws/ pins
#
# The directory is inside the control plane's and is named after the pinned
# modules. It appears only when it is complete.
set -euo pipefail

readonly program=hack/controlplane/karpenter/build.sh
if [ "${1:-}" = --aws ]; then
  shift
  name="Karpenter's AWS provider" pins=aws module=github.com/aws/karpenter-provider-aws
  package=cmd/controller crds=pkg/apis/crds
  # It shares no libraries with the other builds, and compiles faster without optimization.
  flags=(-trimpath "-gcflags=all=-N -l -dwarf=false")
else
  name=Karpenter pins=${UNMOOR_KARPENTER_VERSION:-1.16} module=sigs.k8s.io/karpenter
  package=kwok crds="pkg/apis/crds kwok/apis/crds"
  flags=(-trimpath)
fi
cd "$(dirname "${BASH_SOURCE[0]}")"

say() { printf '%s\n' "$*" >&2; }
fail() { say "$program: $*"; exit 1; }

[ -f "$pins/go.mod" ] ||
  fail "UNMOOR_KARPENTER_VERSION is $pins; set it to one of: $(echo [0-9]*/ | tr -d /)."
cd "$pins"

sha="sha256sum"
command -v sha256sum >/dev/null || sha="shasum -a 256"
version=$(awk -v module=$module '$1 == module { print $2; exit }' go.mod)
dir=$(../../build.sh --where)/karpenter-$version-$(cat go.mod go.sum ../build.sh | $sha | cut -c1-12)

case ${1:-} in
  --where) echo "$dir"; exit 0 ;;
  --check) [ -x "$dir/karpenter" ]; exit ;;
  "") ;;
  *) fail "unknown argument $1; there are --aws, --check and --where." ;;
esac
if [ -x "$dir/karpenter" ]; then
  say "$name $version is already built in $dir"
  exit 0
fi

command -v go >/dev/null || fail "Go is not on the PATH; install it (https://go.dev/doc/install)."
say "building $name $version (minutes the first time; seconds when Go's build cache is warm)"
mkdir -p "$(dirname "$dir")"
stage=$(mktemp -d "$dir.XXXXXX")
trap 'rm -rf "$stage"' EXIT
export CGO_ENABLED=0 GOWORK=off
go build -mod=readonly "${flags[@]}" -ldflags "-s -w" -o "$stage/karpenter" $module/$package ||
  fail "go could not build $name; its message is above."
source=$(go list -m -f '{{.Dir}}' $module)
mkdir "$stage/crds"
for path in $crds; do install -m 644 "$source/$path"/*.yaml "$stage/crds"; done
chmod 755 "$stage"
[ -x "$dir/karpenter" ] || { rm -rf "$dir"; mv "$stage" "$dir"; } # unless another build was faster
say "$name $version is built in $dir, $SECONDS s"
