# Everything a newcomer or CI runs. Each target prepares what it needs; nothing is set up by hand.
#
#   make demo     PYTHON=/path/to/python3.15   use this interpreter
#   make test     ARGS="-k retry"              pass arguments to pytest
#   make test     WORKERS=0                    one test at a time, in one process
#   make test     ARGS=--random-order          shuffle the tests
#   make test-services SERVICE=kafka           only the tests that need this service
#   make test-all HOLON_FULL=1                 also further seeds, old releases and matrices
#   make test-near BASE=main                   the tests near the changes of a branch, and not only uncommitted ones
#   make soak     SOAK=5                       five times the full number of seeds

SHELL := /bin/sh
VENV ?= .venv
ARGS ?=
BASE ?= HEAD
# With HOLON_FULL, many tests need a whole core, and would meet their time limits on a shared one.
CORES = $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
limit_workers = $(if $(HOLON_FULL),$(shell echo $$(($(1) < $(CORES) ? $(1) : $(CORES)))),$(1))
WORKERS ?= $(call limit_workers,2)
BIN := $(VENV)/bin
SOAK ?= 50
SERVICE ?=
PYTEST = $(BIN)/python -m pytest -n $(WORKERS) --dist worksteal
LOCK := requirements-dev.txt
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet

# Hundreds of tests start an interpreter. Without cached bytecode each would compile the whole package.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help demo services test test-system test-services test-all test-near soak check format lint types imports
.PHONY: docs snippets names reference pages pictures lock bench figures clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "make %-14s %s\n", $$1, $$2}' Makefile

demo: $(VENV)/.installed ## deploy hosts, kill parts of a cluster and a server, and see the work continue
	@$(BIN)/python -u examples/demo.py

test: $(VENV)/.installed-dev ## run the quick tests: one process, virtual time
	$(PYTEST) --tier quick $(ARGS)

# These tests spend much of their time waiting, so more of them run at once.
test-system: WORKERS = $(call limit_workers,3)
test-services: WORKERS = $(call limit_workers,4)

test-system: $(VENV)/.installed-dev ## run the tests with processes, sockets and real time
	$(PYTEST) --tier system --timeout 400 $(ARGS)

# Ray may never connect in a process that has run many other tests, so its tests get their own.
BACKENDS := tests/distributed/test_backends.py tests/distributed/test_backends_dask.py tests/distributed/test_example.py \
	tests/conformance/test_on_backends.py

test-services: $(VENV)/.installed-dev ## run the tests with Kafka, Redis, PostgreSQL, etcd, Prometheus, Chromium, Dask and Ray
	$(PYTEST) --tier services --timeout 300 $(addprefix --service ,$(SERVICE)) $(addprefix --ignore ,$(BACKENDS)) $(ARGS)
ifneq ($(filter backends,$(or $(SERVICE),backends)),)
	$(BIN)/python -m pytest --tier services --timeout 300 $(BACKENDS) $(ARGS)
endif

test-all: test test-system test-services ## run all three tiers

test-near: $(VENV)/.installed-dev ## run all tests of the files that import a changed module directly
	@files="$$($(BIN)/python -m tests.support.near_tests $(BASE))" || exit; \
	if [ -z "$$files" ]; then echo "no test file is near the changes since $(BASE)"; exit; fi; \
	HOLON_FULL=1 $(PYTEST) --timeout 400 $$files $(ARGS)

soak: $(VENV)/.installed-dev ## run the seeded tests with SOAK=50 times the full number of seeds, for hours
	HOLON_SOAK=$(SOAK) $(PYTEST) --timeout 7200 --seeded $(ARGS)

check: format lint types imports docs test ## run the static checks and the quick tests

format: $(VENV)/.installed-dev ## check the formatting
	$(BIN)/ruff format --check .

lint: $(VENV)/.installed-dev ## check the style
	$(BIN)/ruff check .

types: $(VENV)/.installed-dev ## check the types, strictly
	$(BIN)/mypy

imports: $(VENV)/.installed-dev ## check that imports point one way
	$(BIN)/lint-imports
	$(BIN)/lint-imports --no-cache .ci/importlinter-stored

# Not --quiet: MkDocs would then ignore its warnings, such as a broken link.
docs: $(VENV)/.installed-dev ## build the manual as a site, in build/site
	$(BIN)/mkdocs build

snippets: $(VENV)/.installed-dev ## run what the manual shows
	$(BIN)/python -m pytest -q tests/examples

names: $(VENV)/.installed-dev ## regenerate the table of lazy names, after a change of the imports in an __init__.py
	$(BIN)/python -m tests.support.lazy_name_table

reference: $(VENV)/.installed-dev ## regenerate the reference from the docstrings and the help of the commands
	$(BIN)/python -m tests.examples.reference

pages: $(VENV)/.installed-dev ## write what programs and commands print into the manual
	$(BIN)/python -m tests.examples.pages

pictures: $(VENV)/.installed-dev ## retake the screenshots of the manual, with Chromium
	$(BIN)/python -m tests.viz.dashboard.pictures

services: $(VENV)/.installed-dev ## start a real Redis, Kafka and PostgreSQL, until Ctrl-C
	@$(BIN)/python -m tests.support.services

lock: $(VENV)/.installed-dev ## pin the development dependencies; ARGS=--upgrade moves them to the newest
	$(BIN)/uv pip compile --quiet --universal --python-version 3.14 --no-annotate --custom-compile-command "make lock" \
	    --extra dev --extra dask --extra ray --extra search --output-file $(LOCK) pyproject.toml $(ARGS)

bench: $(VENV)/.installed-bench ## measure against peers
	$(BIN)/python -m benchmarks $(ARGS)

figures: $(VENV)/.installed-bench ## measure and write the tables of the README and the manual
	$(BIN)/python -m benchmarks.publish

clean: ## remove the virtual environment and everything generated
	rm -rf $(VENV) build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# The stamps say which extras are installed; a changed pyproject.toml makes them stale.

$(VENV)/.installed: pyproject.toml | $(BIN)/python
	$(PIP) install -e '.[http]' 'numpy>=2.3.2'
	@touch $@

$(VENV)/.installed-dev: pyproject.toml $(LOCK) | $(BIN)/python
	$(PIP) install -c $(LOCK) -e '.[dev]'
	@touch $@ $(VENV)/.installed

$(VENV)/.installed-bench: pyproject.toml | $(BIN)/python
	$(PIP) install -e '.[bench]'
	@touch $@ $(VENV)/.installed

$(BIN)/python:
	@python="$$(sh -c '\
	    for python in $(PYTHON) $(if $(PYTHON),,python3.14 python3.15 python3 python); do \
	        "$$python" -c "import sys; sys.exit(sys.version_info < (3, 14))" 2>/dev/null \
	            && echo "$$python" && exit; \
	    done')"; \
	if [ -z "$$python" ]; then \
	    echo "make: no Python >= 3.14 found$(if $(PYTHON), at $(PYTHON)); set PYTHON=/path/to/python3" >&2; \
	    exit 1; \
	fi; \
	echo "making $(VENV) with $$python"; \
	"$$python" -m venv $(VENV) && exit; \
	rm -rf $(VENV); \
	"$$python" -m virtualenv --quiet $(VENV) 2>/dev/null && exit; \
	echo "make: $$python cannot make a virtual environment; on Debian or Ubuntu: apt install python3-venv" >&2; \
	rm -rf $(VENV); exit 1
