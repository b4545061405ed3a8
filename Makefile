# `make check` works for any user. `make demo` and `make test` also set up the lab, as root on Debian 12 with Python 3.15.
.DELETE_ON_ERROR:
.PHONY: help venv setup check test test-all lint lint-playbooks test-fast test-system test-serial test-etcd \
	test-lab demo lab-build lab-up lab-down experiments experiment docs audit dist bench-abort \
	bench-changepoint bench-commands lock clean
MAKEFLAGS += --no-print-directory
# Container images often set this. Each process that a test starts would then compile stressor again.
unexport PYTHONDONTWRITEBYTECODE

VENV := .venv/bin
TOOLS := .venv-tools/bin
SHELL_SCRIPTS := $(shell git ls-files '*.sh' .ci/run)
PYTEST = $(VENV)/python -m pytest -q --durations=10 $(PYTEST_ARGS)
# Limits the tiers after test-fast to one marker: `make test-lab ONLY=ci`.
ONLY :=
SELECT = not evidence$(if $(ONLY), and $(ONLY))
TIER_PYTEST = $(PYTEST)
ifeq ($(ONLY),ci)
TIER_PYTEST += --only-ci-files
endif
# These tests mostly wait, so there are more workers than cores.
SYSTEM_WORKERS := 4
ETCD_WORKERS := 3
ISOLATED_WORKER := popen//python=scripts/pid-namespace.sh $(VENV)/python
# If `true`, `make test` fails when this machine cannot run a tier.
REQUIRE_ALL_TIERS := $(CI)
TIER_SELECTION := .test-tiers.json

help: ## This list
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 20

venv: ## The virtual environment, as any user (at once when done before)
	@sh scripts/venv.sh

setup: ## The lab's Debian packages and the virtual environment (root; seconds when done before)
	@sh scripts/setup.sh

check: ## Linters and fast tests, side by side: no root, no lab; time budget 4 minutes
	@$(MAKE) -j2 lint test-fast

# Both run their tiers one after the other, also under -j: the later tiers need the machine to themselves.
test: ONLY := ci
test: ## What CI runs: check, then the tests marked `ci` of each tier that can run here; time budget 22 minutes
	@# Exit code 3: packages cannot be installed here. The last step names the tiers that this rules out.
	@sh scripts/setup.sh || test $$? -eq 3
	@$(MAKE) check
	@targets=$$($(VENV)/python -m scripts.tiers select $(TIER_SELECTION)) && \
		if [ -n "$$targets" ]; then exec $(MAKE) -j1 ONLY=$(ONLY) $$targets; fi
	@$(VENV)/python -m scripts.tiers report $(TIER_SELECTION) $(if $(filter true,$(REQUIRE_ALL_TIERS)),--require-all)

test-all: lint-playbooks setup ## Every test once, except the experiments (root); time budget 200 minutes
	@$(MAKE) check
	@$(MAKE) -j1 $(if $(ONLY),,--keep-going) ONLY=$(ONLY) test-system test-serial test-etcd test-lab

lint: venv ## ruff, shellcheck, import contracts and mypy
	$(VENV)/ruff check -q .
	$(VENV)/ruff format -q --check .
	$(VENV)/shellcheck $(SHELL_SCRIPTS)
	$(VENV)/lint-imports --no-logo importlinter.toml
	$(VENV)/mypy

lint-playbooks: ## ansible-lint over playbooks/, in an environment of its own
	@test -x .venv-lint/bin/ansible-lint || \
		{ python3 -m venv .venv-lint && .venv-lint/bin/pip install -q ansible-lint==27.1.0; }
	PATH=$(CURDIR)/.venv-lint/bin:$$PATH .venv-lint/bin/ansible-lint --offline playbooks

test-fast: venv ## Tier 1: tests without a marker, on all cores
	$(PYTEST) -n auto --dist worksteal -m "not (lab or ssh or slow or serial or evidence)"

test-system: ## Tier 2: slow tests and those with a real sshd, in parallel (root)
	$(TIER_PYTEST) --tx '$(SYSTEM_WORKERS)*$(ISOLATED_WORKER)' --dist worksteal \
		-m "(ssh or slow) and not lab and not serial and $(SELECT)"

test-serial: lab-build ## Tier 3: tests of tiers 2 and 4 that need the machine to themselves (root)
	$(TIER_PYTEST) -m "serial and (no_cluster or not lab) and $(SELECT)"

test-etcd: lab-build ## Tier 4: tests with the lab's etcd and kubectl binaries but no cluster, in parallel (root)
	$(TIER_PYTEST) --tx '$(ETCD_WORKERS)*$(ISOLATED_WORKER)' --dist worksteal \
		-m "lab and no_cluster and not serial and $(SELECT)"

test-lab: lab-build ## Tier 5: tests on the lab's Kubernetes; takes the lab down, also after a failure (root)
	trap 'exit 130' INT TERM HUP; trap '$(VENV)/stressor lab down || exit 1' EXIT; \
		$(TIER_PYTEST) --durations=40 -m "lab and not no_cluster and $(SELECT)"

demo: setup ## The main job on the lab: load, breach, abort, proof, report
	$(VENV)/stressor demo

lab-build: ## Build the lab's binaries and images: minutes once, then seconds
	$(VENV)/stressor lab build

lab-up: setup ## A real three-node Kubernetes on this machine
	$(VENV)/stressor lab up

lab-down: ## Take the lab down: nothing is left
	$(VENV)/stressor lab down

experiments: venv ## List the experiments: long measurements that no other target runs
	@$(VENV)/python -m scripts.experiment list

experiment: setup ## Run one of them and update its pages: make experiment NAME=abort
	@$(VENV)/python -m scripts.experiment run "$$NAME"

$(TOOLS)/mkdocs:
	python3 -m venv .venv-tools
	$(TOOLS)/pip install -q --disable-pip-version-check mkdocs==1.6.1 build==1.6.1 cyclonedx-bom==9.0.2 pipx==1.22.0

docs: setup $(TOOLS)/mkdocs ## Rewrite the generated pages in docs/, and build the site into site/
	$(VENV)/python -m scripts.pages
	$(TOOLS)/mkdocs build --strict

audit: $(TOOLS)/mkdocs ## Known vulnerabilities of what requirements.lock pins; asks PyPI
	@test -x $(TOOLS)/pip-audit || $(TOOLS)/pip install -q pip-audit==2.10.1
	@# Without --strict, a package of which nothing could be learned would pass.
	$(TOOLS)/pip-audit --strict --disable-pip --requirement requirements.lock || { \
		echo "audit: not passed. Without a table of vulnerabilities above, it is UNKNOWN" >&2; exit 1; }

dist: venv $(TOOLS)/mkdocs ## Into dist/: sdist, wheel, all that it needs with hashes, an SBOM, the load image
	sh scripts/dist.sh

bench-abort: setup ## Kill load on 3 to 200 hosts, beside ssh, pdsh, clush, Ansible …; writes docs/benchmarks.md
	$(VENV)/python -m bench.abort setup
	$(VENV)/python -m bench.abort run

bench-changepoint: setup ## False alarms and power of `stressor changepoints`, beside Apache Otava; writes docs/benchmarks.md
	@test -x .venv-otava/bin/python || { python3.14 -m venv .venv-otava && \
		.venv-otava/bin/pip install -q "numpy==2.3.*" "scipy==1.16.*" && \
		.venv-otava/bin/pip install -q --no-deps apache-otava==0.8.0; }
	$(VENV)/python -m bench.changepoint run --otava .venv-otava/bin/python

bench-commands: venv ## CPU time and memory of the commands that need no cluster, at two sizes; writes docs/benchmarks.md
	$(VENV)/python -m bench.commands

lock: ## Regenerate requirements.lock from pyproject.toml
	$(VENV)/python -m pip install -q uv
	$(VENV)/uv pip compile -q --universal --python-version 3.15 --generate-hashes \
		--no-emit-index-url --no-header --extra lab --extra ansible --extra dev \
		--output-file requirements.lock pyproject.toml

clean: ## Remove the virtual environment and tool caches of this tree
	rm -rf .venv .venv-lint .venv-otava .venv-tools .mypy_cache .ruff_cache .pytest_cache .import_linter_cache
