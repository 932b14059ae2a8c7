"""Hooks for MkDocs, so that the pages read the same in the repository and on the site.

The README becomes the home page. A file or directory of the repository that a page links to becomes
a page below `repository/`. The old address of a page that has moved leads to the new one.

For language models, each page is also published as Markdown, and `llms.txt` lists these files.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure import StructureItem
from mkdocs.structure.files import File, Files
from mkdocs.structure.nav import Navigation, Section
from mkdocs.structure.pages import Page
from mkdocs.utils import write_file
from pymdownx.slugs import slugify

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"

_LINK = re.compile(r"(?<=\]\()(?![a-z]+:)[^)#\s]+")
_IMAGE = re.compile(r'(?:(?<= src=")|(?<= srcset="))[^"]+')
_LANGUAGES = {".py": "python", ".json": "json", ".yaml": "yaml", ".service": "ini"}
# By directory: the search prefers the page for a task or an idea to signatures and source files.
# The guide to jobs has several such tasks and ideas as sections.
_BOOSTS = {"how-to": 2, "concepts": 2, "durable.md": 2, "reference": 0.5, "repository": 0.25}
_REDIRECT = """<!doctype html>
<html lang="en">
<title>This page has moved</title>
<script>location.replace("{url}" + (location.hash || "{section}"))</script>
<noscript><meta http-equiv="refresh" content="0; url={url}{section}"></noscript>
<a href="{url}{section}">This page has moved.</a>
</html>
"""


def on_config(config: MkDocsConfig) -> None:
    """Give headings the anchors that they have on GitHub."""
    config.mdx_configs["toc"]["slugify"] = slugify(case="lower")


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
    for old, new in (config.extra.get("redirects") or {}).items():
        files.append(_redirect(old, new, files, config))
    return files


def on_page_markdown(markdown: str, page: Page, files: Files, **_: object) -> str:
    """Weight a page for the search, and adjust the paths of its images in HTML, as MkDocs does
    only for those in Markdown.
    """
    page.meta["search"] = {"boost": _BOOSTS.get(page.file.src_uri.partition("/")[0], 1)}

    def relink(path: re.Match[str]) -> str:
        uri = posixpath.normpath(posixpath.join(posixpath.dirname(page.file.src_uri), path[0]))
        image = files.get_file_from_path(uri)
        return path[0] if image is None else image.url_relative_to(page.file)

    return _IMAGE.sub(relink, markdown)


def on_page_context(_context: object, page: Page, config: MkDocsConfig, nav: Navigation) -> None:
    """Publish a page as Markdown, at the path to which the links of other pages lead."""
    site = Path(config.site_dir)
    write_file(page.file.content_string.encode(), str(site / page.file.src_uri))
    if page.file.src_uri == "index.md":
        write_file(_llms_txt(nav, config).encode(), str(site / "llms.txt"))


def _llms_txt(nav: Navigation, config: MkDocsConfig) -> str:
    """Return the navigation in the format of https://llmstxt.org."""
    parts = [f"# {config.site_name}", f"> {config.site_description}"]
    for item in nav:
        parts += [f"## {item.title}", "\n".join(_listed(item, config.site_url or ""))]
    return "\n\n".join(parts) + "\n"


def _listed(item: StructureItem, site_url: str) -> Iterator[str]:
    """Yield a line for each page in an item of the navigation, with its subsection as a note."""
    if isinstance(item, Section):
        for child in item.children:
            yield from _listed(child, site_url)
    elif isinstance(item, Page):
        note = f": {item.ancestors[0].title}" if len(item.ancestors) > 1 else ""
        yield f"- [{item.title}]({site_url}{item.file.src_uri}){note}"


def _redirect(old: str, new: str, files: Files, config: MkDocsConfig) -> File:
    """Return a file at the address of the page `old` that sends the browser to the page `new`."""
    page, mark, anchor = new.partition("#")
    target = files.get_file_from_path(page)
    if target is None:
        raise PluginError(f"{old} redirects to {new}, which does not exist")
    if files.get_file_from_path(old) is not None:
        raise PluginError(f"{old} has a redirect, but still exists")
    moved = File.generated(config, old, content="")
    content = _REDIRECT.format(url=target.url_relative_to(moved), section=mark + anchor)
    return File.generated(config, moved.dest_uri, content=content)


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
