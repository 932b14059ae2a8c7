# Everything a newcomer or CI runs. Each target prepares what it needs; nothing is set up by hand.
#
#   make demo     PYTHON=/path/to/python3.12   use this interpreter
#   make test     ARGS="-k retry"              hand arguments to pytest
#   make test     WORKERS=0                    one test at a time, in one process
#   make soak     SOAK=5                       five times as many seeds as continuous integration tries

SHELL := /bin/sh
VENV ?= .venv
ARGS ?=
WORKERS ?= 2
BIN := $(VENV)/bin
SOAK ?= 50
SOAKED := tests/soak tests/planted tests/promises tests/actors/cluster tests/distributed/consensus \
	tests/distributed/test_backends.py tests/distributed/test_simulated_cluster.py
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet

# Hundreds of tests start an interpreter. Each would compile the whole package anew.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help demo services test check format lint types imports snippets reference pages pictures soak bench clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z]+:.*## / {printf "make %-9s %s\n", $$1, $$2}' Makefile

demo: $(VENV)/.installed ## run a flow over real weather data on the actor engine
	$(BIN)/holon run examples/weather.py --input examples/data/years.json --format table --trace

test: $(VENV)/.installed-dev ## run all tests
	$(BIN)/python -m pytest -n $(WORKERS) --dist worksteal $(ARGS)

check: format lint types imports ## the whole gate; the last step is make test
	$(MAKE) test

format: $(VENV)/.installed-dev ## check the formatting
	$(BIN)/ruff format --check .

lint: $(VENV)/.installed-dev ## check the style
	$(BIN)/ruff check .

types: $(VENV)/.installed-dev ## check the types, strictly
	$(BIN)/mypy

imports: $(VENV)/.installed-dev ## check that imports point one way
	$(BIN)/lint-imports

snippets: $(VENV)/.installed-dev ## run what the manual shows
	$(BIN)/python -m pytest -q tests/examples

reference: $(VENV)/.installed-dev ## write the API reference anew, from the docstrings
	$(BIN)/python -m tests.examples.reference
	$(BIN)/python -m tests.examples.metrics_table

pages: $(VENV)/.installed-dev ## write what programs and commands print into the manual
	$(BIN)/python -m tests.examples.pages

pictures: $(VENV)/.installed-dev ## take the pictures of the manual anew, with Chromium
	$(BIN)/python -m tests.viz.dashboard.pictures

services: $(VENV)/.installed-dev ## start a real Redis and a real Kafka, until Ctrl-C
	@$(BIN)/python -m tests.support.services

soak: $(VENV)/.installed-dev ## try SOAK=50 times as many seeds as continuous integration, for an hour or so
	HOLON_SOAK=$(SOAK) HOLON_SOAK_SEEDS=10000 $(BIN)/python -m pytest --timeout 7200 $(SOAKED) $(ARGS)

bench: $(VENV)/.installed-bench ## measure against peers
	$(BIN)/python -m benchmarks $(ARGS)

clean: ## remove the virtual environment and everything generated
	rm -rf $(VENV) build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# The stamps say which extras are installed; a changed pyproject.toml makes them stale.

$(VENV)/.installed: pyproject.toml | $(BIN)/python
	$(PIP) install -e .
	@touch $@

$(VENV)/.installed-dev: pyproject.toml | $(BIN)/python
	$(PIP) install -e '.[dev]'
	@touch $@ $(VENV)/.installed

$(VENV)/.installed-bench: pyproject.toml | $(BIN)/python
	$(PIP) install -e '.[bench]'
	@touch $@ $(VENV)/.installed

$(BIN)/python:
	@python="$$(sh -c '\
	    for python in $(PYTHON) $(if $(PYTHON),,python3 python3.13 python3.12 python3.11 python); do \
	        "$$python" -c "import sys; sys.exit(sys.version_info < (3, 11))" 2>/dev/null \
	            && echo "$$python" && exit; \
	    done')"; \
	if [ -z "$$python" ]; then \
	    echo "make: no Python >= 3.11 found$(if $(PYTHON), at $(PYTHON)); set PYTHON=/path/to/python3" >&2; \
	    exit 1; \
	fi; \
	echo "making $(VENV) with $$python"; \
	"$$python" -m venv $(VENV) && exit; \
	rm -rf $(VENV); \
	"$$python" -m virtualenv --quiet $(VENV) 2>/dev/null && exit; \
	echo "make: $$python cannot make a virtual environment; on Debian or Ubuntu: apt install python3-venv" >&2; \
	rm -rf $(VENV); exit 1
