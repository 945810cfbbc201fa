# Start with `make run` and `make test`. `make verify` runs read-only checks, and `make fix` applies
# automatic fixes.
#
# Build artifacts are stored outside the tree. Compiling RocksDB is the slowest step, so .ci/rocksdb
# builds it once per profile, and all target directories share that library. On macOS, Cargo builds it.
#
# `make run` and `make release` must work with the GNU Make 3.81 and Bash 3.2 that macOS includes.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

export CARGO_TARGET_DIR ?= $(HOME)/.cache/llm-config/target
PROFILE := dev
SYSTEM := $(shell uname -s)
ifeq ($(SYSTEM),Linux)
export ROCKSDB_LIB_DIR = $(HOME)/.cache/llm-config/$(shell CXX='$(CXX)' .ci/rocksdb $(PROFILE) --print-key)
export ROCKSDB_STATIC := 1
endif

# Binaries used by tests and benchmarks.
BIN = $(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)
export LLM_CONFIG_SERVER = $(BIN)/llm-config-manager
export LLM_CONFIG_CLI = $(BIN)/llm-config
export LLM_CONFIG_EXAMPLES = $(BIN)/examples

CARGO := cargo
# Selecting an example enables the features of dev-dependencies, so builds and tests share their compiled dependencies.
SHARED := --locked --workspace --example quick_start
NEXTEST := "$$(command -v cargo-nextest || .ci/install-tool cargo-nextest 0.9.132)" nextest
# Arguments for `make run`. Example: ARGS='--nodes 5'
ARGS ?=
# Arguments that `make rust-test` passes to `cargo nextest run`.
TEST_ARGS ?=
# Targets for `make fuzz`. Defaults to all targets.
FUZZ ?=
# Arguments for `make test-monitoring`. Example: MONITORING_ARGS='--only HighCPU --keep'
MONITORING_ARGS ?=
# Arguments for `make bench`. Example: BENCH_ARGS='run --help'
BENCH_ARGS ?= table
# Arguments for `make bench-compare`. Example: COMPARE_ARGS='--rows put-64-leader,watch-100 --rounds
# 1'
COMPARE_ARGS ?=
# Arguments that `make bench-profile` passes to `llm-config-load run`.
PROFILE_ARGS ?= --clients 64 --target leader
# Directory where `make console-test` saves screenshots.
PICTURES ?=
# Arguments for `make jepsen`.
JEPSEN_ARGS ?= run
# Tag or commit that `make jepsen-upgrade` upgrades from.
PREVIOUS ?= $(shell git describe --tags --abbrev=0 HEAD^ 2>/dev/null)
# Arguments for `make sim`. Example: SIM_ARGS='run --seed 7'
SIM_ARGS ?= sweep
# Arguments for `make jepsen-bugs`. Example: BUGS_ARGS='--only watch-drops'
BUGS_ARGS ?=
# Scenarios for `make kubernetes-e2e`. Defaults to all scenarios.
SCENARIOS ?=
# Arguments for `make model`. Example: MODEL_ARGS='--seed 7 --sequences 1'
MODEL_ARGS ?= --minutes 30
# Arguments for `make isolation-test`. Example: ISOLATION_ARGS='--seeds 20 --keep-going'
ISOLATION_ARGS ?=
# Arguments for `make soak`. Example: SOAK_ARGS='--minutes 240 --seed 7'
SOAK_ARGS ?=

# Lists the targets that have a `##` comment, under the `##@` headings.
.PHONY: help
help:
	@awk '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z0-9-]+:.*## / { name = $$1; sub(/:/, "", name); sub(/^[^#]*## /, ""); printf "  %-22s %s\n", name, $$0 }' Makefile

##@ Everyday

.PHONY: run
run: build ## start a local three-node cluster (Ctrl-C to stop)
	@exec "$(LLM_CONFIG_SERVER)" dev $(ARGS)

# The Rust and compatibility tests each saturate two CPUs, so concurrent tests would time out.
.PHONY: test
test: test-build ## run the Rust, Python, Node, isolation and compatibility tests
	@status=0; .ci/stages 'rust-test doc-test' || status=1; \
		.ci/stages python-test 'node-test isolation-test python-libraries-test python-workers-test' || status=1; \
		.ci/stages compat-test && exit $$status

# Only build the binaries that tests start. nextest builds the suites that TEST_ARGS selects.
.PHONY: rust-test
rust-test: deps ## run the Rust tests. TEST_ARGS='--test api watch' selects a suite and a name
	$(CARGO) build --locked --workspace --examples --bin llm-config-manager --bin llm-config
	@$(NEXTEST) run --locked --workspace $(TEST_ARGS)

.PHONY: verify
verify: deps ## run the formatters, linters and other static checks
	@.ci/stages 'verify-format verify-layers verify-lint' \
		'verify-sources docs verify-rules verify-units verify-python verify-node verify-monitoring verify-script'

.PHONY: fix
fix: deps ## format the code and apply automatic lint fixes
	$(CARGO) clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all
	rustfmt --edition 2024 fuzz/main.rs

##@ Build

# This is a separate target so that the compiler is installed before ROCKSDB_LIB_DIR is expanded.
.PHONY: system-deps
system-deps:
	@.ci/deps

.PHONY: deps
deps: system-deps ## install missing build dependencies (except Rust)
ifeq ($(SYSTEM),Linux)
	@.ci/rocksdb $(PROFILE)
endif

.PHONY: build
build: deps ## build the server and the CLI
	$(CARGO) build $(SHARED) --bin llm-config-manager --bin llm-config

.PHONY: test-build
test-build: deps
	@$(NEXTEST) --version >/dev/null
	$(CARGO) build --locked --workspace --bins --examples --tests

.PHONY: release
release: PROFILE := release
release: deps ## build the release binaries
	$(CARGO) build --locked --release --package llm-config-server --package llm-config-cli --bins

.PHONY: load
bench bench-compare bench-profile load: PROFILE := release
load: deps
	$(CARGO) build --locked --release --package llm-config-server --package llm-config-cli --package llm-config-benches --bins

.PHONY: package
package: PROFILE := release
package: load release ## build and test the release artifacts (some require root and Docker)
	@.ci/optimize
	@.ci/package
	@cluster/test/package.sh

.PHONY: docs
docs: ## build the manual as a site with search, and check its links
	@.ci/docs

.PHONY: screenshots
screenshots: build ## regenerate the screenshots in docs/images
	@tests/browser/run --screenshots

.PHONY: kubernetes-fix
kubernetes-fix: ## regenerate cluster/kubernetes from the Helm chart and the alert rules
	@cluster/test/kubernetes-render.sh cluster/kubernetes

.PHONY: smoke
smoke: ## run the README examples against a cluster started with `make run`
	@PATH="$$(.ci/python-environment src/client-python/requirements-test.txt)/bin:$$PATH" \
		PYTHONPATH="$(CURDIR)/src/client-python" cluster/smoke.sh

##@ Fast tier (.ci/run runs `verify`, `test` and the last three)

# nextest does not run doctests. Filter on ".rs", which only appears in doctest names, because
# `--doc` would also run crates with `doctest = false`.
.PHONY: doc-test
doc-test: deps
	$(CARGO) test --locked --workspace --quiet -- .rs

.PHONY: python-test
python-test: build ## run the Python client's unit and integration tests
	@.ci/python test

.PHONY: python-libraries-test
python-libraries-test: build ## test the Python client with LLM libraries
	@.ci/python libraries

.PHONY: python-workers-test
python-workers-test: build ## test the Python client with Gunicorn, uvicorn, Celery and gevent
	@.ci/python workers

.PHONY: node-test
node-test: build ## run the Node client's unit and integration tests, and test the examples
	@.ci/node test

.PHONY: isolation-test
isolation-test: build ## check that no response depends on a secret or an unreadable environment. ISOLATION_ARGS='--help'
	@tests/isolation/run $(ISOLATION_ARGS)

.PHONY: compat-test
compat-test: test-build ## check that the names, commands and examples in the release's manual still work
	@tests/compat/run $(COMPAT_ARGS)

.PHONY: smoke-test
smoke-test: build ## run the README and documentation examples against temporary clusters
	@.ci/deps jq openssl $$(command -v ip >/dev/null || echo iproute2)
	@.ci/python-environment src/client-python/requirements-test.txt >/dev/null
	@PATH="$(BIN):$$PATH" cluster/test/quickstart.sh
	@PATH="$(BIN):$$PATH" cluster/test/guides.sh
	@PATH="$(BIN):$$PATH" cluster/test/access.sh
	@PATH="$(BIN):$$PATH" cluster/test/walk.sh

.PHONY: model-short
model-short: build ## run the reference model with fixed seeds (2 to 4 minutes)
	@tests/model/run --seed 1 --sequences 4

.PHONY: jepsen-short
jepsen-short: build lab ## run a short fault injection test (requires root)
	@"$(BIN)/jepsen-lite" run --seed 1 --time 15 --faults power,partition,kill,depose --out "$(CARGO_TARGET_DIR)/jepsen-runs"

.PHONY: verify-sources
verify-sources:
	@.ci/lint
	@"$$(.ci/python-environment src/client-python/requirements-test.txt)/bin/pytest" -q -p no:cacheprovider .ci/test_*.py
	@.ci/style

.PHONY: verify-format
verify-format:
	$(CARGO) fmt --all --check
	rustfmt --edition 2024 --check fuzz/main.rs

.PHONY: verify-lint
verify-lint:
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings

.PHONY: verify-layers
verify-layers:
	@.ci/layers
	@git apply --check jepsen-lite/bugs.patch

# Check the Prometheus rules, dashboard queries and Alertmanager routes.
.PHONY: verify-rules
verify-rules:
	@.ci/rules

.PHONY: verify-units
verify-units:
	@.ci/units

# Lint and type-check the Python client.
.PHONY: verify-python
verify-python:
	@.ci/python check

.PHONY: verify-node
verify-node:
	@.ci/node check

# Lint and type-check the Python code in monitoring/, and unit-test the soak test's verdict.
.PHONY: verify-monitoring
verify-monitoring:
	@.ci/monitoring check
	@tests/soak/run check

# Type-check the console's JavaScript.
.PHONY: verify-script
verify-script:
	@command -v tsc >/dev/null || .ci/deps node-typescript
	tsc --noEmit --allowJs --checkJs --strict --noUnusedLocals --target es2022 src/console/assets/*.js

##@ Slow tier (nightly, and before a release)

# The stages run one at a time, because most of them are sensitive to load.
SLOW_STAGES := verify-docs deny root-test costly-test console-test sim-short count-test test-monitoring-short \
	integrations-test kubernetes-test debian-test docker-test-short kubernetes-e2e-short jepsen-replace guarded-test upgrade-test
.PHONY: slow-test
slow-test: test-build ## run all of the following stages (requires root and Docker)
	@.ci/stages '$(SLOW_STAGES)'

.PHONY: verify-docs
verify-docs: deps ## build the Rust API documentation, and check its links
	RUSTDOCFLAGS='-D warnings' $(CARGO) doc $(SHARED) --lib --no-deps --document-private-items

.PHONY: deny
deny: ## check licenses, sources, banned crates and known advisories with cargo-deny
	@.ci/deny

.PHONY: root-test
root-test: test-build ## run the Rust tests that `make test` skips (requires root)
	@unshare --mount true 2>/dev/null || { echo "error: cannot mount file systems on this host; run as root" >&2; exit 1; }
	@$(NEXTEST) run --locked --workspace --run-ignored only

.PHONY: costly-test
costly-test: test-build ## send the largest and costliest legal input to every route, under caps on memory and CPU time
	@COSTLY_FULL_SIZE=1 $(NEXTEST) run --locked --workspace --test e2e --no-capture process::costly::

.PHONY: console-test
console-test: build ## test every console page in browsers. PICTURES=DIRECTORY saves screenshots
	@tests/browser/run $(PICTURES)

.PHONY: sim-short
sim-short: ## simulate 50 seeds and check that one replays identically
	@$(SIM) build --quiet
	@"$(CARGO_TARGET_DIR)/sim/debug/llm-config-sim" sweep --from 1 --seeds 50
	@"$(CARGO_TARGET_DIR)/sim/debug/llm-config-sim" replay-check --seed 1

.PHONY: count-test
count-test: ## check the messages, fsyncs and allocations per write. UPDATE=1 records new counts
	@$(SIM) run --quiet --profile count -- count $(if $(UPDATE),--update)

.PHONY: test-monitoring-short
test-monitoring-short: build ## run a subset of test-monitoring (under 3 minutes)
	@.ci/monitoring --short --allow-skips $(MONITORING_ARGS)

.PHONY: integrations-test
integrations-test: build ## test the manual with Consul, etcd, kubectl, Prometheus and proxies (requires micromamba)
	@tests/integrations/run

.PHONY: kubernetes-test
kubernetes-test: build ## check the Helm chart and the manifests; no Kubernetes cluster needed
	@cluster/test/kubernetes.sh

.PHONY: debian-test
debian-test: build ## test the production guide and the other systemd procedures (requires root and micromamba)
	@cluster/test/debian.sh

.PHONY: docker-test-short
docker-test-short: build ## run a subset of docker-test
	@cluster/test/make-secrets.sh
	@cluster/test/docker.sh --short
	@cluster/test/first-start.sh
	@cluster/test/compose-up.sh --short

.PHONY: kubernetes-e2e-short
kubernetes-e2e-short: build ## run two scenarios of kubernetes-e2e
	@cluster/test/e2e/run install replace-volume

.PHONY: jepsen-replace
jepsen-replace: build lab ## replace every machine under Python, Node and Rust applications (requires root)
	@.ci/node pack "$(CARGO_TARGET_DIR)/node" >/dev/null
	@for fault in replace-all replace-all-killed; do \
		LLM_CONFIG_PYTHON="$$(.ci/python-environment src/client-python/requirements-test.txt)/bin/python" \
		"$(BIN)/jepsen-lite" run --time 1 --faults $$fault --out "$(CARGO_TARGET_DIR)/jepsen-runs" || exit; done

.PHONY: guarded-test
guarded-test: build ## roll out good and bad values to supervised Python and Node applications
	@tests/guarded/run

.PHONY: upgrade-test
upgrade-test: build ## upgrade and downgrade a released cluster under load (builds the release)
	@tests/upgrade/run

##@ Long fault and property tests

.PHONY: model
model: build ## compare random user actions with a reference model (30 minutes). MODEL_ARGS='--help'
	@tests/model/run $(MODEL_ARGS)

.PHONY: fuzz
fuzz: deps ## fuzz the parsers for FUZZ_SECONDS (default 30) each. FUZZ='http_path import' selects targets
	@fuzz/run $(FUZZ)

.PHONY: soak
soak: PROFILE := release
soak: release ## check for leaks, lost writes and false alerts under load and faults (60 minutes). SOAK_ARGS='--help'
	@tests/soak/run $(SOAK_ARGS)

# Debug assertions in dependencies can mask how a release build handles corrupt data.
.PHONY: test-release
test-release: PROFILE := release
test-release: deps ## run the corruption and stale disk tests against a release build
	$(CARGO) test --locked --release --package llm-config-replica --lib --test it -- \
		damage:: diverged:: stale_copy lost_its_own_vote missed_a_restore conflicting_committed_log

.PHONY: test-monitoring
test-monitoring: build ## inject faults and check that each alert fires and resolves (10 minutes; some scenarios require root)
	@.ci/monitoring $(MONITORING_ARGS)

# Build the fault injection suite and install its dependencies. The host network is not modified.
.PHONY: lab
lab: deps
	@.ci/lab
	$(CARGO) build $(SHARED) --bin jepsen-lite

.PHONY: jepsen
jepsen: build lab ## inject faults into a cluster and check consistency (requires root). JEPSEN_ARGS='matrix --runs 28'
	@"$(BIN)/jepsen-lite" $(JEPSEN_ARGS)

PREVIOUS_DIR := $(CARGO_TARGET_DIR)/../previous
.PHONY: jepsen-upgrade
jepsen-upgrade: build lab ## test a rolling upgrade and rollback under load (requires root). PREVIOUS=COMMIT (default: the last tag)
	@test -n "$(PREVIOUS)" || { echo "error: no release tag found; pass PREVIOUS=COMMIT" >&2; exit 2; }
	@rm -rf "$(PREVIOUS_DIR)/tree"
	@git clone --quiet --shared --no-checkout . "$(PREVIOUS_DIR)/tree"
	@git -C "$(PREVIOUS_DIR)/tree" checkout --quiet --detach "$$(git rev-parse "$(PREVIOUS)")"
	$(MAKE) -C "$(PREVIOUS_DIR)/tree" build CARGO_TARGET_DIR="$(PREVIOUS_DIR)/target"
	@"$(BIN)/jepsen-lite" run --faults upgrade --previous-server "$(PREVIOUS_DIR)/target/debug/llm-config-manager" --out "$(CARGO_TARGET_DIR)/jepsen-runs"

# Build HEAD with jepsen-lite/bugs.patch applied. Use a separate source tree and target directory so
# that Cargo never reuses the patched artifacts in a normal build.
SEEDED := $(CARGO_TARGET_DIR)/../seeded
.PHONY: seeded-server
seeded-server: deps ## build llm-config-manager-seeded, a server with injectable bugs
	@rm -rf "$(SEEDED)/tree"
	@git clone --quiet --shared . "$(SEEDED)/tree"
	@git -C "$(SEEDED)/tree" apply "$(CURDIR)/jepsen-lite/bugs.patch"
	cd "$(SEEDED)/tree" && CARGO_TARGET_DIR="$(SEEDED)/target" $(CARGO) build --locked --package llm-config-server --bins

.PHONY: jepsen-bugs
jepsen-bugs: lab seeded-server ## check that the fault injection suite detects injected bugs (30 minutes; requires root). BUGS_ARGS='--short'
	@LLM_CONFIG_SERVER="$(SEEDED)/target/debug/llm-config-manager-seeded" \
		"$(BIN)/jepsen-lite" bugs --out "$(CARGO_TARGET_DIR)/jepsen-runs" $(BUGS_ARGS)

# The simulation is a separate workspace that reuses the root lock file.
SIM := cp Cargo.lock jepsen-lite/sim/Cargo.lock && cd jepsen-lite/sim && \
	CARGO_TARGET_DIR="$(CARGO_TARGET_DIR)/sim" $(CARGO)

.PHONY: sim
sim: ## run the deterministic simulation. SIM_ARGS='sweep --from 1 --seeds 2000', 'run --seed 7', 'prove'
	@$(SIM) run --quiet -- $(SIM_ARGS)

.PHONY: sim-test
sim-test: ## test the simulated storage engine and check that injected bugs are detected
	@$(SIM) test --quiet --workspace
	@$(SIM) run --quiet -- prove

##@ Long deployment tests

.PHONY: kubernetes-e2e
kubernetes-e2e: build ## run the Kubernetes guide on a private cluster, under load (an hour; requires root). SCENARIOS='scale drain'
	@cluster/test/e2e/run $(SCENARIOS)

.PHONY: docker-test
docker-test: build ## test compose.yaml with fault injection (requires root and Docker)
	@cluster/test/make-secrets.sh
	@cluster/test/docker.sh
	@cluster/test/first-start.sh
	@cluster/test/compose-up.sh

.PHONY: docker-image-test
docker-image-test: ## compile and test the image with both builders (slow; requires root and Docker)
	@cluster/test/first-start.sh --compile

.PHONY: backup-drill
backup-drill: build ## test off-site backups and a restore on S3, and measure a week of backups (10 min; requires micromamba)
	@tests/drill/run $(DRILL_ARGS)

.PHONY: from-git-test
from-git-test: deps ## test installing the binaries and the Python and Node clients from Git
	@cluster/test/from-git.sh

.PHONY: cross-check
cross-check: system-deps ## type-check the server and the CLI for macOS and ARM64 Linux (requires micromamba)
	@.ci/cross-check

##@ Benchmarks

.PHONY: bench
bench: load ## benchmark a local three-node cluster. BENCH_ARGS='run --help'
	@"$(BIN)/llm-config-load" $(BENCH_ARGS)

.PHONY: bench-compare
bench-compare: load ## compare performance with etcd under the same load (an hour, after up to an hour of builds)
	@cp "$(LLM_CONFIG_SERVER)" "$(LLM_CONFIG_SERVER)-unoptimized"
	@.ci/optimize
	@.ci/deps openssl
	@.ci/node pack "$(CARGO_TARGET_DIR)/node" >/dev/null
	@etcd="$$(.ci/etcd)"; python="$$(.ci/python-environment src/client-python/requirements-test.txt)"; \
		PATH="$$python/bin:$$PATH" LLM_CONFIG_ETCD="$$etcd" "$(BIN)/llm-config-load" compare \
		--unoptimized "$(LLM_CONFIG_SERVER)-unoptimized" $(COMPARE_ARGS)

.PHONY: bench-profile
bench-profile: load ## profile server CPU usage. PROFILE_ARGS='--reads-percent 95'
	@.ci/profile $(PROFILE_ARGS)
