"""Hooks for MkDocs, so that the pages read the same in the repository and on the site.

The README becomes the home page. A file or directory of the repository that a page links to becomes
a page below `repository/`.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"

_LINK = re.compile(r"(?<=\]\()(?![a-z]+:)[^)#\s]+")
_IMAGE = re.compile(r'(?:(?<= src=")|(?<= srcset="))[^"]+')
_LANGUAGES = {".py": "python", ".json": "json", ".yaml": "yaml", ".service": "ini"}


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages from outside `docs/`, and point the links of all pages at them."""
    pending = [ROOT / "README.md", *(DOCS / file.src_uri for file in files.documentation_pages())]
    seen = set(pending)
    while pending:
        path = pending.pop()
        text, targets = _relinked(path) if path.suffix == ".md" else (_listing(path), set())
        file = files.get_file_from_path(_uri(path))
        if file is None:
            files.append(File.generated(config, _uri(path), content=text))
        else:
            file.content_string = text
        pending += [each for each in targets - seen if _uri(each).startswith("repository/")]
        seen |= targets
    return files


def on_page_markdown(markdown: str, page: Page, files: Files, **_: object) -> str:
    """Adjust the paths of images in HTML, as MkDocs does only for those in Markdown."""

    def relink(path: re.Match[str]) -> str:
        uri = posixpath.normpath(posixpath.join(posixpath.dirname(page.file.src_uri), path[0]))
        image = files.get_file_from_path(uri)
        return path[0] if image is None else image.url_relative_to(page.file)

    return _IMAGE.sub(relink, markdown)


def _uri(path: Path) -> str:
    """Return the place of a file or directory of the repository on the site."""
    if path == ROOT / "README.md":
        return "index.md"
    if path.is_file() and path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    return f"repository/{path.relative_to(ROOT).as_posix().removesuffix('.md')}.md"


def _relinked(page: Path) -> tuple[str, set[Path]]:
    """Return the text of a page with links for the site, and what they lead to."""
    targets = set()

    def relink(link: re.Match[str]) -> str:
        target = (page.parent / link[0]).resolve()
        if not target.exists():
            return link[0]  # MkDocs reports it
        targets.add(target)
        return posixpath.relpath(_uri(target), posixpath.dirname(_uri(page)) or ".")

    return _LINK.sub(relink, page.read_text()), targets


def _listing(path: Path) -> str:
    """Return a page that shows a file, or the files of a directory."""
    parts = [f"# {path.relative_to(ROOT)}"]
    for each in sorted(path.iterdir()) if path.is_dir() else [path]:
        if each.is_file():
            parts += [f"## {each.name}"] if each != path else []
            parts.append(f"````{_LANGUAGES.get(each.suffix, 'text')}\n{each.read_text()}````")
    return "\n\n".join(parts)
