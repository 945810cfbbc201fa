#!/usr/bin/env bash
# Runs the examples in the README, the tutorial, the concept pages and the guides. Each page gets an
# empty development cluster and an empty working directory. The binaries must be on PATH.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

test_page() (
    page=$1 work=$(mktemp -d)
    # With several nodes, a cached read right after a write could return the previous value.
    nodes=1
    ! grep -q localhost:8081 "$page" || nodes=3
    llm-config-manager dev --nodes $nodes --data-dir "$work/data" &>"$work/server.log" &
    server=$!
    trap 'kill $server; wait $server || true; rm -rf "$work"' EXIT
    curl -fs -o /dev/null --retry 90 --retry-delay 1 --retry-all-errors "localhost:$((8079 + nodes))/health/ready" ||
        { cat "$work/server.log" >&2 && exit 1; }

    directory=$work/files
    mkdir "$directory"
    [[ $page != README.md ]] || ln -s "$PWD/examples" "$directory"
    # These pages need the sample files and the stubs for other systems.
    [[ ! $page =~ /(models|prompts|recipes)\.md$ ]] || directory=$PWD/cluster/test/recipes
    LLM_CONFIG_FILE=$work/contexts.yaml cluster/smoke.sh "$page" "$directory"
)

mapfile -t pages < <(git grep --untracked -l '^<!-- smoke:' -- README.md docs/{concepts,guides,reference,sdks} \
    docs/get-started/tutorial.md ':!docs/guides/automatic-rollback.md')
PATH=$(.ci/python-environment src/client-python/requirements-test.txt)/bin:$PATH
export PYTHONPATH=$PWD/src/client-python PYTHONDONTWRITEBYTECODE=1
for page in "${pages[@]}"; do test_page "$page"; done

# These guides need TLS and authentication, which a development cluster doesn't have.
LLM_CONFIG_SERVER=$(command -v llm-config-manager) LLM_CONFIG_CLI=$(command -v llm-config) \
    PYTHONPATH=tests/framework/python pytest --quiet --numprocesses=2 -p no:cacheprovider tests/guides
