#!/usr/bin/env bash
# Runs make targets one after the other, then prints the result and the time of each.
#
#   hack/stages.sh [--keep-going] <target>...    without --keep-going, stops at the first failure
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
exec </dev/null

export CI="${CI:-true}"            # a missing tool fails its tests instead of skipping them
export PIP_ROOT_USER_ACTION=ignore # containers build as root
export PYTHONDONTWRITEBYTECODE=    # otherwise every subprocess compiles the package again

keep_going=false
if [ "${1:-}" = --keep-going ]; then
  keep_going=true
  shift
fi

report=""
failed=""

row() { printf '%-16s %5d s  %s' "$@"; }

summary() {
  printf '\n%s%s\n' "$report" "$(row total "$SECONDS" "${failed:+FAILED:}${failed:-passed}")"
}
trap summary EXIT
trap 'failed+=" (interrupted)"; exit 130' INT TERM

for target in "$@"; do
  printf '\n=== %s\n' "$target"
  began=$SECONDS
  result=passed
  make --no-print-directory "$target" || { result=FAILED; failed+=" $target"; }
  report+=$(row "$target" "$((SECONDS - began))" "$result")$'\n'
  [ -z "$failed" ] || $keep_going || break
done
[ -z "$failed" ]
