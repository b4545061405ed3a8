# Two commands for a bare Debian 12 as root: `make demo` and `make test`. Both do all set-up.
.DELETE_ON_ERROR:
.PHONY: help setup check lint-playbooks test demo lab-up lab-down lock evidence-abort evidence-abort-latency evidence-sigkill \
	evidence-cgroup2 evidence-diagnosis evidence-nightly evidence-postgres evidence-profiles evidence-prometheus \
	evidence-crossover evidence-psi evidence-recovery evidence-replay evidence-suite evidence-faults evidence-fuzz \
	evidence-package evidence-page evidence-scale evidence-sim evidence-hosts evidence-soak evidence-nodes \
	evidence-docs evidence-midway test-all audit docs dist bench-abort bench-changepoint clean

VENV := .venv/bin
TOOLS := .venv-tools/bin
SHELL_SCRIPTS := $(shell git ls-files '*.sh' .ci/run scripts)
GO := PATH=$$PATH:$(CURDIR)/$(VENV) go
PYTEST := $(VENV)/python -m pytest

help: ## This list
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /\1\t/' | expand -t 26

setup: ## Debian packages and the virtual environment (seconds when done before)
	@sh scripts/setup.sh

check: ## Lint, types, contracts, fast tests: some minutes, no root, no lab
	@test -x $(VENV)/ruff || sh scripts/setup.sh
	$(VENV)/ruff check .
	$(VENV)/ruff format --check .
	$(VENV)/mypy
	$(VENV)/lint-imports
	$(VENV)/shellcheck $(SHELL_SCRIPTS)
	$(PYTEST) -q -m "not lab and not ssh and not slow and not evidence"

lint-playbooks: ## ansible-lint over playbooks/, in an environment of its own
	@test -x .venv-lint/bin/ansible-lint || \
		{ python3 -m venv .venv-lint && .venv-lint/bin/pip install -q ansible-lint==26.11.0; }
	PATH=$(CURDIR)/.venv-lint/bin:$$PATH .venv-lint/bin/ansible-lint --offline playbooks

test: SEED ?= $(shell git rev-parse --short HEAD)
test: sample = --sample-seed=$(SEED) --for-minutes=$(1)
test: ## All fast tests, and of those with sshd and on the lab a sample by SEED: under 15 minutes
test-all: lint-playbooks ## Every test once, as CI does: 75 minutes
test test-all: setup
	$(MAKE) --no-print-directory check
	@# The lab's parts are built beside the tests that need no lab, with what those leave of the CPU.
	@nice -n 19 $(VENV)/stressor lab build & build=$$!; trap 'kill $$build' EXIT; \
		$(PYTEST) -q -m "(ssh or slow) and not lab and not evidence" $(call sample,3) && \
		wait $$build && trap - EXIT
	$(PYTEST) -q -m "lab and not evidence" $(call sample,4)
	$(VENV)/stressor lab down

demo: setup ## The main job on the lab: load, breach, abort, proof, report
	$(VENV)/stressor demo

lab-up: setup ## A real three-node Kubernetes on this machine
	$(VENV)/stressor lab up

lab-down: ## Take the lab down: nothing is left
	$(VENV)/stressor lab down

evidence-abort: setup ## Load dies and is proven dead, whatever of Kubernetes is away: 80 runs, an hour
	$(PYTEST) -q -s -m evidence tests/lab/test_abort_matrix.py

evidence-abort-latency: setup ## Five breaches on the lab: sample arrived to last host proven
	$(PYTEST) -q -s -m evidence tests/lab -k abort_latency

evidence-sigkill: setup ## SIGKILL of the run upon 22 records of its journal: under ten minutes
	$(PYTEST) -q -s -m evidence tests/lab -k sigkill

evidence-recovery: setup ## Lost quorums on two kinds of Kubernetes, brought back: half an hour
	$(PYTEST) -q -s -m evidence tests/lab/test_recover_quorum.py tests/lab/test_replace.py \
		tests/lab/test_aftercare.py tests/engine/test_heals_etcd.py

evidence-suite: setup ## All phases of a load test on the lab, to docs/example-scorecard.md: under an hour
	$(VENV)/stressor lab build
	$(PYTEST) -q -s -m evidence tests/engine/test_etcd_writes.py tests/lab/test_suite.py

evidence-profiles: setup ## 100,000 damaged CPU profiles are read or refused, within 100 MiB: minutes
	$(PYTEST) -q -s -m evidence tests/profiles

evidence-midway: setup ## Each kind of load on the lab is aborted in its middle, and run again: ten minutes
	$(PYTEST) -q tests/lab/test_midway.py

evidence-replay: setup ## Field report 003 on a lab like its cluster: each phase finds what it found there
	$(PYTEST) -q -s -m evidence tests/lab/test_report_003.py

evidence-cgroup2: ## The guard on cgroup v2 with all controllers, in an emulated virtual machine
	@sh scripts/setup.sh qemu-system-x86
	$(VENV)/stressor lab build --vm
	$(PYTEST) -q -s -m vm tests/vm/test_cgroup2.py

evidence-crossover: ## Two virtual machines swap PSI by real reboots, and are measured: a quarter of an hour
	@sh scripts/setup.sh qemu-system-x86
	$(PYTEST) -q -s -m evidence tests/vm/test_crossover.py

evidence-psi: ## A node is drained and rebooted with PSI, and a real Prometheus says what it cost: half an hour
	@sh scripts/setup.sh qemu-system-x86 prometheus prometheus-node-exporter
	$(PYTEST) -q -s -m evidence tests/vm/test_psi.py tests/maintenance/test_many_pods.py

evidence-postgres: ## A history in a real PostgreSQL, with its driver in a folder of its own
	@sh scripts/setup.sh postgresql
	@test -d build/psycopg || $(VENV)/pip install -q --target build/psycopg "psycopg[binary]==3.3.9"
	PYTHONPATH=build/psycopg $(PYTEST) -q -m evidence tests/history

evidence-prometheus: ## Metrics, alerts and the dashboard's queries in a real Prometheus: two minutes
	@sh scripts/setup.sh prometheus prometheus-node-exporter
	$(PYTEST) -q -s -m evidence tests/exporter

evidence-diagnosis: setup ## No slow etcd is called wedged: 100 runs under seeded load, 20 for contrast
	$(VENV)/stressor lab build
	$(PYTEST) -q -s -m evidence tests/engine/test_diagnosis_evidence.py tests/engine/test_states_etcd.py \
		tests/lab/test_diagnose.py

evidence-nightly: setup ## Nights in a row on the lab, then with slow kubelets: found, and little else. An hour
	$(VENV)/stressor lab build
	$(PYTEST) -q -s -m evidence tests/lab/test_nightly.py

evidence-sim: setup ## Seeds of the simulation for MINUTES (55), from where the last call ended
	STRESSOR_SIM_MINUTES=$(or $(MINUTES),55) $(PYTEST) -q -s -m evidence tests/sim

evidence-fuzz: setup ## 2,000 damaged inputs for each parser: minutes
	STRESSOR_FUZZ_SEEDS=0:2000 $(PYTEST) -q tests/hostile

evidence-scale: setup ## What deciding and journal cost, by hosts and by hours, to docs/scale.md: minutes
	$(PYTEST) -q -s -m evidence tests/scale/test_cost.py

evidence-hosts: setup ## Whole runs over 10 to 200 sshds, to docs/scale.md: minutes
	$(VENV)/stressor lab build
	$(PYTEST) -q -s tests/scale/test_hosts.py::test_evidence_hosts

evidence-soak: setup ## Memory, descriptors and threads of a run of half an hour, to docs/scale.md
	$(VENV)/stressor lab build
	$(PYTEST) -q -s tests/scale/test_hosts.py::test_evidence_soak

evidence-nodes: setup ## Plan and density on 500 and 2,000 kwok nodes, to docs/scale.md: minutes
	$(VENV)/stressor lab build
	@test -x build/kwok/kwok || GOBIN=$(CURDIR)/build/kwok $(GO) install sigs.k8s.io/kwok/cmd/kwok@v0.8.0
	@test -d build/kwok/stage || cp -r "$$($(GO) env GOMODCACHE)/sigs.k8s.io/kwok@v0.8.0/kustomize/stage" build/kwok
	$(PYTEST) -q -s tests/scale/test_nodes.py

evidence-faults: ## Runs on the lab behind a fault proxy, with clocks that jump; the runbooks: a quarter of an hour
	@sh scripts/setup.sh libfaketime
	@test -x build/toxiproxy/server || GOBIN=$(CURDIR)/build/toxiproxy \
		$(GO) install github.com/Shopify/toxiproxy/v2/cmd/server@v2.11.0
	$(PYTEST) -q -s -m evidence tests/lab/test_runbooks.py tests/lab/test_faults.py

evidence-docs: $(TOOLS)/mkdocs ## The site, completion in three shells, the docs' commands against a dead cluster: minutes
	@sh scripts/setup.sh zsh fish linux-perf
	$(TOOLS)/mkdocs build --strict
	$(PYTEST) -q -m evidence tests/docs

evidence-page: ## The page in Chromium, the screen in tmux: axe, clicks, pictures: three minutes
	@sh scripts/setup.sh chromium tmux $(if $(shell command -v npm),,npm)
	@test -d build/node/node_modules/axe-core || npm install --silent --no-save --no-package-lock \
		--prefix build/node playwright-core@1.66.1 axe-core@4.14.1
	NODE_PATH=$(CURDIR)/build/node/node_modules $(PYTEST) -q -s -m evidence tests/page

evidence-package: dist ## What `make dist` made, installed without a network, as images, and for PYTHONS: minutes
	@sh scripts/setup.sh buildah
	$(VENV)/stressor lab build
	STRESSOR_PYTHONS="$(PYTHONS)" $(PYTEST) -q -m evidence tests/package

$(TOOLS)/mkdocs:
	python3 -m venv .venv-tools
	$(TOOLS)/pip install -q --disable-pip-version-check mkdocs==1.6.1 build==1.6.1 cyclonedx-bom==9.0.0 pipx==1.21.8

docs: setup $(TOOLS)/mkdocs ## Write docs/cli.md and docs/names.md anew, and build the site into site/
	$(VENV)/python -m tests.docs.reference >docs/cli.md
	$(VENV)/python -m tests.docs.names >docs/names.md
	$(TOOLS)/mkdocs build --strict

audit: $(TOOLS)/mkdocs ## Known vulnerabilities of what requirements.lock pins; asks PyPI
	@test -x $(TOOLS)/pip-audit || $(TOOLS)/pip install -q pip-audit==2.10.1
	@# Without --strict, a package of which nothing could be learned would pass.
	$(TOOLS)/pip-audit --strict --disable-pip --requirement requirements.lock || { \
		echo "audit: not passed. Without a table of vulnerabilities above, it is UNKNOWN" >&2; exit 1; }

dist: setup $(TOOLS)/mkdocs ## Into dist/: sdist, wheel, all that it needs with hashes, an SBOM
	sh scripts/dist.sh

bench-abort: setup ## Kill load on 3 to 200 hosts, beside ssh, pdsh, clush, Ansible …; writes docs/benchmarks.md
	$(VENV)/python -m bench.abort setup
	$(VENV)/python -m bench.abort run

bench-changepoint: setup ## False alarms and power of `stressor changepoints`, beside Apache Otava; writes docs/changepoint.md
	@test -x .venv-otava/bin/python || { python3 -m venv .venv-otava && \
		.venv-otava/bin/pip install -q "numpy==2.2.*" "scipy==1.17.*" && \
		.venv-otava/bin/pip install -q --no-deps apache-otava==0.8.0; }
	$(VENV)/python -m bench.changepoint run --otava .venv-otava/bin/python

lock: ## Write requirements.lock anew from pyproject.toml
	$(VENV)/python -m pip install -q uv
	$(VENV)/uv pip compile -q --universal --python-version 3.11 --generate-hashes \
		--no-emit-index-url --no-header --extra lab --extra ansible --extra dev \
		--output-file requirements.lock pyproject.toml

clean: ## Remove the virtual environment and tool caches of this tree
	rm -rf .venv .venv-lint .venv-otava .venv-tools .mypy_cache .ruff_cache .pytest_cache .import_linter_cache
