#!/usr/bin/env bash
# Runs make targets one after the other, then prints the result and the time of each.
#
#   hack/ci/stages.sh [--keep-going] <target>...    without --keep-going, stops at the first failure
#
# A +<target> runs in the background at the lowest priority; its output is printed at the end.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
exec </dev/null

export CI="${CI:-true}"            # a missing tool fails its tests instead of skipping them
export PIP_ROOT_USER_ACTION=ignore # containers build as root
export PYTHONDONTWRITEBYTECODE=    # otherwise every subprocess compiles the package again

keep_going=false
if [ "${1:-}" = --keep-going ]; then
  keep_going=true
  shift
fi

logs=$(mktemp -d)
report=""
failed=""
background=()

row() { printf '%-21s %5d s  %s' "$@"; }

run() { # run <target> [<command prefix>...]: leaves the row of the summary in $logs
  local target=$1 began=$SECONDS result=passed
  shift
  printf '\n=== %s\n' "$target"
  "$@" make --no-print-directory "$target" || result=FAILED
  row "$target" "$((SECONDS - began))" "$result" >"$logs/$target.row"
}

record() {
  report+=$(cat "$logs/$1.row")$'\n'
  grep -q 'passed$' "$logs/$1.row" || failed+=" $1"
}

finish() {
  for group in $(jobs -pr); do kill -- "-$group"; done
  rm -rf "$logs"
  printf '\n%s%s\n' "$report" "$(row total "$SECONDS" "${failed:+FAILED:}${failed:-passed}")"
}
trap finish EXIT
trap 'trap "" INT TERM; failed+=" (interrupted)"; exit 130' INT TERM

for target in "$@"; do
  if [[ $target == +* ]]; then
    background+=("${target#+}")
    set -m # a process group of its own, so that finish can stop all of it
    run "${target#+}" nice -n 19 >"$logs/${target#+}.log" 2>&1 &
    set +m
  else
    run "$target"
    record "$target"
  fi
  [ -z "$failed" ] || $keep_going || exit 1
done

wait
for target in ${background[@]+"${background[@]}"}; do
  cat "$logs/$target.log"
  record "$target"
done
[ -z "$failed" ]
