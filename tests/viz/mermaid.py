"""The real Mermaid parser, from the npm package `mermaid` in `.venv-node`.

`npm install mermaid@12` in that folder puts it there.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

FOLDER = Path(__file__).parents[2] / ".venv-node"

is_there = (FOLDER / "node_modules" / "mermaid").is_dir() and shutil.which("node") is not None

needs_mermaid = pytest.mark.skipif(
    not is_there and not os.environ.get("HOLON_REQUIRE_SERVICES"),
    reason="npm install mermaid@12, in the folder .venv-node",
)

# Mermaid cleans labels with DOMPurify, which works in browsers only. It has no part in parsing.
PROGRAM = """
import readline from 'node:readline';
import DOMPurify from 'dompurify';
import {marked} from 'marked';
Object.assign(DOMPurify, {addHook() {}, sanitize: text => text});
const {default: mermaid} = await import('mermaid');
const decoded = text => text.replace(/ﬂ°°(\\d+)¶ß/g, (_, code) => String.fromCodePoint(code));
const plain = new Set(['paragraph', 'text', 'html', 'space', 'escape', 'br']);
const markdown = tokens => tokens.flatMap(
  ({type, tokens}) => [...(plain.has(type) ? [] : [type]), ...markdown(tokens ?? [])]);
for await (const line of readline.createInterface({input: process.stdin})) {
  let answer;
  try {
    await mermaid.parse(JSON.parse(line));
    const {db} = await mermaid.mermaidAPI.getDiagramFromText(JSON.parse(line));
    const vertices = [...db.getVertices().values()];
    answer = {
      labels: Object.fromEntries(vertices.map(({id, text}) => [id, decoded(text ?? '')])),
      shapes: Object.fromEntries(vertices.map(({id, type}) => [id, type ?? ''])),
      markdown: vertices.flatMap(({text}) => markdown(marked.lexer(text ?? ''))),
      arrows: db.getEdges().map(({start, end, text}) => [start, end, decoded(text)]),
      frames: Object.fromEntries(db.getSubGraphs().map(({id, title}) => [id, decoded(title)])),
    };
  } catch (error) {
    answer = {error: String(error.message)};
  }
  console.log(JSON.stringify(answer));
}
"""


class MermaidParser:
    """A process that parses one diagram after the other."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            ["node", "--input-type=module", "-e", PROGRAM],
            cwd=FOLDER,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
        )

    def parse(self, text: str) -> dict[str, Any]:
        """Return the labels, arrows and frames of a flowchart. Fails if Mermaid refuses it."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps(text) + "\n")
        self._process.stdin.flush()
        answer: dict[str, Any] = json.loads(self._process.stdout.readline())
        assert "error" not in answer, f"{answer['error']}\n{text}"
        return answer

    def close(self) -> None:
        self._process.communicate()
