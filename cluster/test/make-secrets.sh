#!/usr/bin/env bash
# Checks that cluster/make-secrets.sh never writes an empty secret or replaces an existing one.
set -euo pipefail
script=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../make-secrets.sh")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir bin

fail() {
    echo "make-secrets-test: $*; output: $(cat log)" >&2
    exit 1
}

# Usage: run_with_base64 SHELL_CODE
run_with_base64() {
    printf '#!/bin/sh\n%s\n' "$1" >bin/base64
    chmod +x bin/base64
    PATH=$work/bin:$PATH "$script" secrets 2>log
}

for code in 'exit 1' 'cat >/dev/null' 'cat >/dev/null; echo AAAA'; do
    if run_with_base64 "$code"; then fail "expected an error if base64 runs: $code"; fi
    [[ -z $(ls -A secrets) ]] || fail "a failed run wrote a file"
done

# Older versions of macOS don't have `base64 -w`.
run_with_base64 "[ \$# = 0 ] && exec $(command -v base64)" || fail "base64 must not need options"
grep -qxE 'lcm_[A-Za-z0-9_-]{12}_[A-Za-z0-9_-]{43}' secrets/bootstrap-token || fail "invalid token"
[[ $(base64 -d secrets/master-key | wc -c) == 32 ]] || fail "invalid master key"

token=$(cat secrets/bootstrap-token)
ln -sf "$work/unmounted" secrets/master-key
"$script" secrets 2>log || fail "a second run failed"
[[ -L secrets/master-key && $(cat secrets/bootstrap-token) == "$token" ]] || fail "a secret was replaced"

rm secrets/master-key
echo >secrets/master-key
if "$script" secrets 2>log; then fail "expected an error for an empty master key"; fi
echo "make-secrets-test: passed"
