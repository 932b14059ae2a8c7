"""A page that shows the flows of a server, and lets people try them. It loads nothing from
elsewhere.
"""

from __future__ import annotations

import json
from html import escape
from typing import Any
from urllib.parse import quote

__all__ = ["POLICY", "docs_page"]

# Browsers load nothing from elsewhere, whatever the names and descriptions of flows have in them.
POLICY = (
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self';"
    " img-src data:; base-uri 'none'; form-action 'none'"
)

_STYLE = """
:root{color-scheme:light dark;font:16px/1.5 system-ui,sans-serif}
body{max-width:60rem;margin:2rem auto;padding:0 1rem}
section{border:1px solid #8886;border-radius:.5rem;padding:1rem;margin:1rem 0}
code,pre,textarea{font:14px/1.4 ui-monospace,monospace}
textarea{width:100%;box-sizing:border-box;min-height:5rem}
pre{white-space:pre-wrap;overflow-wrap:anywhere}
h2{margin:0;font-size:1.1rem}
"""
_SCRIPT = """
for (const form of document.forms) form.addEventListener('submit', async event => {
  event.preventDefault();
  const out = form.querySelector('output');
  const answer = await fetch(form.dataset.path, {method: 'POST', body: form.body.value,
    headers: {'Content-Type': 'application/json'}});
  out.textContent = answer.status + '\\n' + await answer.text();
});
"""


def docs_page(title: str, document: dict[str, Any]) -> str:
    """Return the page as HTML."""
    sections = "".join(_section(path, each["post"]) for path, each in document["paths"].items())
    sections += "".join(_type(*each) for each in document["components"]["schemas"].items())
    return (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(title)}</title>'
        f'<meta name="viewport" content="width=device-width">'
        f'<link rel="icon" href="data:,"><style>{_STYLE}</style>'
        f'<h1>{escape(title)}</h1><p><a href="openapi.json">OpenAPI</a></p>{sections}'
        f"<script>{_SCRIPT}</script></html>"
    )


def _section(path: str, operation: dict[str, Any]) -> str:
    schema = operation["requestBody"]["content"]["application/json"]["schema"]
    label = f"input of {path}"
    return (
        f"<section><h2><code>POST {escape(path)}</code></h2><p>{escape(operation['description'])}"
        f"</p><details><summary>Input</summary><pre>{escape(json.dumps(schema, indent=2))}</pre>"
        f'</details><form data-path="./{quote(path.lstrip("/"))}"><textarea name="body"'
        f' aria-label="{escape(label)}"></textarea><button>Call</button><pre><output></output>'
        "</pre></form></section>"
    )


def _type(name: str, schema: dict[str, Any]) -> str:
    """Return a type that inputs or results refer to."""
    return (
        f"<details><summary><code>#/components/schemas/{escape(name)}</code></summary>"
        f"<pre>{escape(json.dumps(schema, indent=2))}</pre></details>"
    )
