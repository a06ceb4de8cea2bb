#!/usr/bin/env bash
# Runs make targets one after the other, then prints the time, the CPU time and the result of each.
#
#   hack/ci/stages.sh [--keep-going] <target>...    without --keep-going, stops at the first failure
#
# A +<target> runs in the background at the lowest priority; its output is printed at the end.
# A ++<target> also runs in the background, but at a higher priority than the targets after it.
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
niceness=0

row() { printf '%-21s %5d s %5d CPU s  %s' "$@"; }

cpu_seconds() { cat /dev/null "$@" | awk '{ sum += $1 + $2 } END { print sum + 0 }'; }

run() { # run <target> [<command prefix>...]: leaves the row of the summary in $logs
  local target=$1 began=$SECONDS result=passed TIMEFORMAT='%0U %0S'
  shift
  printf '\n=== %s\n' "$target"
  # Outside a subshell, the time would include any background stage that ends meanwhile.
  (time "$@" make --no-print-directory "$target" 2>&3 3>&-) 3>&2 2>"$logs/$target.cpu" || result=FAILED
  row "$target" "$((SECONDS - began))" "$(cpu_seconds "$logs/$target.cpu")" "$result" >"$logs/$target.row"
}

record() {
  report+=$(cat "$logs/$1.row")$'\n'
  grep -q 'passed$' "$logs/$1.row" || failed+=" $1"
}

finish() {
  for group in $(jobs -pr); do kill -- "-$group"; done
  shopt -s nullglob
  cpu=$(cpu_seconds "$logs"/*.cpu)
  rm -rf "$logs"
  printf '\n%s%s\n' "$report" "$(row total "$SECONDS" "$cpu" "${failed:+FAILED:}${failed:-passed}")"
}
trap finish EXIT
trap 'trap "" INT TERM; failed+=" (interrupted)"; exit 130' INT TERM

for target in "$@"; do
  if [[ $target == +* ]]; then
    name=${target##*+} own=19
    [[ $target != ++* ]] || own=0 niceness=7
    background+=("$name")
    set -m # a process group of its own, so that finish can stop all of it
    run "$name" nice -n "$own" >"$logs/$name.log" 2>&1 &
    set +m
  else
    run "$target" nice -n "$niceness"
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
