# Development commands. `make` alone lists them.
#
# `make demo` and `make test` need only make and Python (3.15 or newer, with venv): the first call
# installs the hash-locked requirements into .venv, later calls reuse it.

.DEFAULT_GOAL := help

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
PY := $(BIN)/python
STAMP := $(VENV)/.installed
WORKERS ?= 2
# End-to-end tests mostly wait, so more of them than there are cores can run at once.
E2E_WORKERS ?= 3
SEEDS ?= 1-6
CI_SEEDS ?= 7-10
COMMIT ?= $(shell git rev-parse HEAD)
SHUTDOWN_SEEDS ?= 1-2
SHUTDOWN_WIDE ?= 1-60
SEED ?= 1
# A stage with a + runs in the background, on the CPU time that the later ones leave unused.
SOAK ?= install system-packages controlplane chart-tools +swarm-fresh +swarm-shutdowns +mutations +promise soak-e2e random-clusters-fresh promise-deadline promise-real e2e-karpenter-1.15 e2e-kubernetes-1.37 e2e-provider e2e-nodes e2e-apps demo tutorial soak-swarm soak-slow thorough

# Write bytecode files; otherwise every worker and subprocess compiles its modules again.
PYTEST := PYTHONDONTWRITEBYTECODE= $(BIN)/pytest
SWARM := PYTHONDONTWRITEBYTECODE= $(PY) -m tests.swarm
PYTEST_PARALLEL := $(PYTEST) -n $(WORKERS) --dist worksteal
# The tests of a module share a control plane, so a module stays on one worker.
PYTEST_E2E := $(PYTEST) -n $(E2E_WORKERS) --dist loadfile --no-loadscope-reorder -rfEs --durations=10
# These also run against other versions of Karpenter and Kubernetes.
CORE_KARPENTER_TESTS := tests/e2e/karpenter/test_handover.py \
  'tests/e2e/karpenter/test_beside_surge.py::test_surge[pdb_keeps_the_pod_when_karpenter_drains]' \
  tests/e2e/karpenter/test_beside.py::test_it_deletes_and_replaces_nodes_until_the_pool_is_released

# A copied or moved checkout has a virtual environment whose scripts point to the old path, so the
# stamp records the directory in which it was created.
ifneq ($(shell cat $(STAMP) 2>/dev/null),$(CURDIR))
.PHONY: $(STAMP)
endif

##@ Try it

.PHONY: help
help: ## List these targets
	@awk 'BEGIN { FS = ":.*## " } \
	  /^##@ / { printf "\n%s\n", substr($$0, 5) } \
	  /^[a-z0-9.-]+:.*## / { printf "  make %-21s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: demo
demo: $(STAMP) ## Run unmoor on a simulated cluster
	@$(BIN)/unmoor demo

.PHONY: plan
plan: $(STAMP) ## Show what unmoor would do with the sample cluster
	@$(BIN)/unmoor plan --sample

.PHONY: tutorial
tutorial: $(STAMP) ## Run the commands of the tutorial (needs kubectl, or `make controlplane`; 7 minutes)
	@$(PY) -m hack.docs.tutorial

.PHONY: swarm
swarm: $(STAMP) ## Run random simulated clusters and check invariants (SEEDS=1-6)
	@$(SWARM) --seeds $(SEEDS)

.PHONY: swarm-fresh
swarm-fresh: $(STAMP) ## Run 200 seeds derived from the commit hash (COMMIT=TEXT picks others); require every method, phase and fault
	@seeds=$$($(PY) hack/ci/fresh_seeds.py "$(COMMIT)") && echo "seeds $$seeds, derived from $(COMMIT)" && \
		$(SWARM) --seeds $$seeds --hours 1 --jobs $(WORKERS) --coverage

.PHONY: swarm-shutdowns
swarm-shutdowns: $(STAMP) ## Run 60 seeds with node shutdowns; require every outcome and fault
	@$(SWARM) --shutdowns --seeds $(SHUTDOWN_WIDE) --hours 0.5 --jobs $(WORKERS) --coverage

##@ Develop

.PHONY: test
test: $(STAMP) ## Run the quick tests on WORKERS=2 processes
	@$(PYTEST_PARALLEL) -m quick --durations=10

.PHONY: test-slow
test-slow: $(STAMP) ## Run the slow tests of all tiers: exhaustive searches, planted bugs, subprocesses
	@$(PYTEST_PARALLEL) -m "not (quick or e2e)"

.PHONY: thorough
thorough: $(STAMP) ## Test the engine on thousands of random states (SEED=1), and fuzz the HTTP API longer
	@echo "make thorough SEED=$(SEED)"
	@$(PYTEST_PARALLEL) --timeout=1800 --hypothesis-profile=thorough --hypothesis-seed=$(SEED) \
	  tests/engine/binpacking/test_matches_reference.py
	@UNMOOR_SCHEMA_EXAMPLES=25 $(PYTEST_PARALLEL) --timeout=1800 -m "not e2e" tests/sim/http/test_openapi_fuzz.py

.PHONY: mutations
mutations: $(STAMP) ## Check that the tests of CI notice 60 wrong lines in the safety code, drawn by the commit hash (COMMIT=TEXT)
	@PYTHONDONTWRITEBYTECODE= $(PY) -m hack.mutations --seed "$(COMMIT)" --max-cpu 120

.PHONY: fmt
fmt: $(STAMP) ## Format the code and apply ruff's fixes
	@$(BIN)/ruff format
	@$(BIN)/ruff check --fix

.PHONY: check
check: format-check lint types imports docs-check test ci-slow swarm-twice ## Run every gate; must pass before a commit

.PHONY: format-check
format-check: $(STAMP)
	@$(BIN)/ruff format --check

.PHONY: lint
lint: $(STAMP) ## Gate: ruff
	@$(BIN)/ruff check

.PHONY: types
types: $(STAMP) ## Gate: mypy, strict, over src
	@$(BIN)/mypy --strict

.PHONY: imports
imports: $(STAMP) ## Gate: import layers
	@$(BIN)/lint-imports

.PHONY: docs-check
docs-check: $(STAMP) ## Gate: generated pages are up to date
	@$(PY) -m hack.docs.generate --check
	@$(PY) -m hack.data.sample_cluster --check

# Seed 2 runs beside the model of Karpenter, and seed 3 in standalone mode.
.PHONY: swarm-twice
swarm-twice: SEEDS = 2-3
swarm-twice: $(STAMP) ## Gate: a seed gives the same trace under any PYTHONHASHSEED
	@$(PY) hack/ci/swarm_twice.py --seeds $(SEEDS) --hours 0.5
	@$(PY) hack/ci/swarm_twice.py --seeds $(SHUTDOWN_SEEDS) --shutdowns --hours 0.5

.PHONY: docs
docs: $(STAMP) ## Regenerate the generated pages
	@$(PY) -m hack.data.sample_cluster
	@$(PY) -m hack.docs.generate

.PHONY: screenshots
screenshots: $(STAMP) ## Retake the screenshots of a plan (needs chromium)
	@CI=true UNMOOR_SCREENSHOTS=docs/images $(BIN)/pytest -m e2e tests/e2e/test_plan_page.py -k "readable and 1280"

.PHONY: quiz
quiz: $(STAMP) ## Check the reports on five prepared clusters against known answers
	@$(PY) -m tests.analysis.quiz

.PHONY: promise
promise: $(STAMP) ## Compare drains with each workload's rolling update, on the simulator (SEED=1, CASE=N)
	@$(PY) -m tests.promise --seed $(SEED) $(if $(CASE),--case $(CASE))
	@$(if $(CASE),true,$(PY) -m tests.promise.webhook --seed $(SEED))
	@$(if $(CASE),true,$(PY) -m tests.promise.impact --seed $(SEED))

.PHONY: promise-deadline
promise-deadline: $(STAMP) ## Measure how 60 simulated rollouts with blockers meet their deadlines (SEED=1 is the first)
	@$(PY) -m tests.promise.deadline --seed $(SEED)

.PHONY: bench
bench: $(STAMP) ## Run the benchmarks, or some (BENCH="speed day")
	@$(PY) -m tests.bench $(BENCH)

.PHONY: performance
performance: $(STAMP) ## Write the latest benchmark results into the docs and the README
	@$(PY) -m tests.bench.page

.PHONY: manifests
manifests: $(STAMP) chart-tools ## Render deploy/ from the Helm chart
	@$(PY) -m hack.release.manifests

.PHONY: chart-tools
chart-tools: ## Install helm, promtool and prometheus into a cache (needs micromamba and Debian 12)
	@hack/setup/chart-tools.sh

##@ Real control plane

.PHONY: controlplane
controlplane: ## Build a real control plane and Karpenter (needs Go; minutes the first time, seconds after)
	@hack/controlplane/build.sh
	@hack/controlplane/karpenter/build.sh

.PHONY: e2e
e2e: $(STAMP) ## Run the end-to-end tests on that control plane
ifeq ($(filter true,$(CI))$(shell command -v go 2>/dev/null),)
	@echo "e2e: Go is not installed; tests that need the control plane are skipped" >&2
else
	@$(MAKE) --no-print-directory controlplane
endif
	@$(PYTEST_E2E) -m e2e

.PHONY: e2e-aws
e2e-aws: $(STAMP) controlplane chart-tools ## Run `unmoor run --cloud aws` on that control plane and a fake AWS account
	@$(PYTEST) -v -m e2e tests/cloud/aws/e2e

.PHONY: e2e-karpenter
e2e-karpenter: $(STAMP) controlplane chart-tools ## Run the tests of .ci/run beside real Karpenter on that control plane
	@$(PYTEST_E2E) -m ci_karpenter tests/e2e/karpenter

.PHONY: e2e-karpenter-1.15
e2e-karpenter-1.15: export UNMOOR_KARPENTER_VERSION = 1.15
e2e-karpenter-1.15: $(STAMP) chart-tools ## Run a short part of those tests against Karpenter 1.15
	@hack/controlplane/build.sh
	@hack/controlplane/karpenter/build.sh
	@$(PYTEST_E2E) -m e2e $(CORE_KARPENTER_TESTS)

# Without optimization and debug information, this second control plane compiles faster.
# The embedded API server imitates 1.36, so the soak's tests of its fidelity are left out.
.PHONY: e2e-kubernetes-1.37
e2e-kubernetes-1.37: export UNMOOR_KUBERNETES_VERSION = 1.37
e2e-kubernetes-1.37: $(STAMP) chart-tools ## Run that part, the scenarios and the API contracts on Kubernetes 1.37
	@GOFLAGS="$$GOFLAGS '-gcflags=all=-N -l -dwarf=false'" hack/controlplane/1.37/build.sh
	@hack/controlplane/karpenter/build.sh
	@$(PYTEST_E2E) -m e2e $(CORE_KARPENTER_TESTS)
	@$(PYTEST_E2E) -m ci_e2e tests/e2e/test_scenarios.py tests/e2e/test_read_and_apply.py \
	  tests/contract tests/model/e2e

.PHONY: e2e-provider
e2e-provider: $(STAMP) chart-tools ## Run unmoor beside Karpenter's AWS provider and a fake AWS account (needs Linux)
	@hack/controlplane/build.sh
	@hack/controlplane/karpenter/build.sh --aws
	@hack/setup/system-packages.sh iproute2 >/dev/null
	@hack/controlplane/loopback-only.sh env $(PYTEST_E2E) -m soak_provider tests/e2e/karpenter/aws

.PHONY: random-clusters
random-clusters: $(STAMP) controlplane chart-tools ## Compare unmoor and the model with real Karpenter on random clusters (SEEDS=1-6)
	@$(PY) -m tests.support.e2e.random_clusters --seeds $(SEEDS)

.PHONY: random-clusters-fresh
random-clusters-fresh: $(STAMP) ## The same on 24 seeds derived from the commit hash (COMMIT=TEXT picks others)
	@seeds=$$($(PY) hack/ci/fresh_seeds.py --count 24 "$(COMMIT)") && \
		$(MAKE) --no-print-directory random-clusters SEEDS=$$seeds

.PHONY: promise-real
promise-real: $(STAMP) controlplane chart-tools ## Run cases of `make promise` beside real Karpenter and Argo Rollouts, derived from the commit hash (COMMIT=TEXT, CASE=N)
	@hack/controlplane/argo-rollouts/build.sh
	@hack/setup/system-packages.sh iproute2 >/dev/null
	@seeds=$$($(PY) hack/ci/fresh_seeds.py --count 1 "$(COMMIT)") && \
		hack/controlplane/loopback-only.sh $(PY) -m tests.promise --real --seed $${seeds%-*} $(if $(CASE),--case $(CASE)) && \
		$(if $(CASE),true,hack/controlplane/loopback-only.sh $(PY) -m tests.promise.webhook --real --seed $${seeds%-*}) && \
		$(if $(CASE),true,hack/controlplane/loopback-only.sh $(PY) -m tests.promise.impact --real --seed $${seeds%-*})

# For users other than root, the next three targets build nothing and say why they are skipped.
IS_ROOT := $(filter 0,$(shell id -u))

.PHONY: e2e-nodes
e2e-nodes: $(STAMP) $(if $(IS_ROOT),controlplane chart-tools) ## Run the image, the chart and the agent on real kubelets (needs root)
	@PYTHONDONTWRITEBYTECODE= hack/nodes/run.sh $(BIN)/pytest -v -m soak_nodes tests/e2e/nodes

.PHONY: e2e-apps
e2e-apps: $(STAMP) $(if $(IS_ROOT),chart-tools) ## Replace real nodes under etcd, nginx and a webhook, and count failed requests (needs root)
	@$(if $(IS_ROOT),hack/controlplane/build.sh)
	@PYTHONDONTWRITEBYTECODE= hack/nodes/run.sh --apps $(BIN)/pytest -v -m soak_apps tests/e2e/apps

# The tests share one machine, so the first failure ends the run.
.PHONY: e2e-vm
e2e-vm: $(STAMP) $(if $(IS_ROOT),chart-tools) ## Reboot a virtual machine with a real kubelet, and cut its power (needs root)
	@$(if $(IS_ROOT),hack/controlplane/build.sh)
	@PYTHONDONTWRITEBYTECODE= hack/nodes/run.sh --vm timeout --foreground --signal=INT --kill-after=30s 25m \
	  $(BIN)/pytest -v --exitfirst --durations=10 -m vm tests/e2e/vm

##@ Stages of .ci/run and make soak

.PHONY: ci-slow
ci-slow: $(STAMP) ## The slow tests of .ci/run
	@$(PYTEST_PARALLEL) -m ci_slow --durations=10

.PHONY: ci-swarm
ci-swarm: $(STAMP) ## The swarm seeds of .ci/run beyond those of swarm-twice (CI_SEEDS=7-10)
	@$(SWARM) --seeds $(CI_SEEDS) --hours 1 --jobs $(WORKERS)

.PHONY: ci-promise
ci-promise: $(STAMP) ## The cases of `make promise` that .ci/run has: the fixed ones and a sample of the others
	@$(PY) -m tests.promise --sample
	@$(PY) -m tests.promise.webhook --sample

.PHONY: ci-e2e
ci-e2e: $(STAMP) controlplane chart-tools ## The end-to-end tests of .ci/run: scenarios, API contracts, commands, real Karpenter
	@$(PYTEST_E2E) -m "ci_e2e or ci_karpenter"

.PHONY: soak
soak: ## Run everything that .ci/run leaves out, continuing after failures (SOAK="stage ..." picks stages)
	@hack/ci/stages.sh --keep-going $(SOAK)

.PHONY: soak-swarm
soak-swarm: ## swarm-twice and ci-swarm with more fixed seeds
	@$(MAKE) --no-print-directory swarm-twice ci-swarm SEEDS=1-6 SHUTDOWN_SEEDS=1-4 CI_SEEDS=11-18

.PHONY: soak-slow
soak-slow: $(STAMP) ## Planted bugs, crash points, plan sweeps, generated HTTP requests, the cases outside CI's samples
	@$(PYTEST_PARALLEL) -m soak_slow --durations=10

.PHONY: soak-e2e
soak-e2e: $(STAMP) controlplane chart-tools ## kube-scheduler comparisons, standalone mode on AWS, kubectl, logind, the browser, network faults
	@$(PYTEST_E2E) -m soak_e2e

.PHONY: install
install: $(STAMP)

.PHONY: dbus
dbus:
	@hack/setup/system-packages.sh dbus iproute2

.PHONY: system-packages
system-packages:
	@hack/setup/system-packages.sh dbus systemd chromium iproute2

##@ Housekeeping

.PHONY: dist
dist: $(STAMP) ## Build the wheel, the source archive and the chart package into dist/ (needs helm)
	@$(PY) hack/release/dist.py --tag "$(TAG)" --image "$(IMAGE)"

.PHONY: lock
lock: ## Resolve the dependencies again and write requirements/*.txt (needs the network)
	@PYTHON=$(PYTHON) hack/setup/lock.sh

.PHONY: clean
clean: ## Remove build output, caches and the virtual environment
	@rm -rf $(VENV) .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache \
	  .benchmarks dist build
	@find src tests hack -name __pycache__ -type d -prune -exec rm -rf {} +

# ------------------------------------------------------------------------------------------------

$(STAMP): requirements/dev.txt pyproject.toml hack/setup/venv.sh
	@PYTHON=$(PYTHON) hack/setup/venv.sh $(VENV)
	@echo '$(CURDIR)' >$@
