# `.venv/bin/pre-commit install` turns these on. They use the tools in `.venv`, so their versions are those of
# requirements-dev.txt, as in CI.
default_install_hook_types: [pre-commit, commit-msg]
default_stages: [pre-commit]
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types: [python]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types_or: [python, markdown]
      - id: commit-message
        name: commit message
        entry: .venv/bin/python .ci/commit_message.py
        language: system
        stages: [commit-msg]
