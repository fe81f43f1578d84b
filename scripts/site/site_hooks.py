"""MkDocs hooks that make a site from Markdown that is written to be read in the repository.

The navigation comes from docs/README.md. Files outside docs/ that a page links to are published below
repository/. A link to a missing file is left for MkDocs to report.
"""

import os
import re
import textwrap
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

REPO = Path(__file__).resolve().parents[2]
DOCS = REPO / "docs"
OUTSIDE = "repository"
LINK_TARGET = re.compile(r"(?<=\]\()[^)\s:#]+(?=[#)])")
TABS = re.compile(r"<!-- tabs -->\n(.*?)<!-- tabs end -->", re.DOTALL)
LIST_ITEM = re.compile(r"^```(?s:.*?)^```|^(\d\. |- ).*\n(?:(?:  .*)?\n)*", re.MULTILINE)
MESSAGE_ROW = re.compile(r"^\| `([\w-]+)`<br>(.*) \| (.*) \| (.*) \|$", re.MULTILINE)


def site_path(source: Path) -> str:
    return str(source.relative_to(DOCS) if source.is_relative_to(DOCS) else OUTSIDE / source.relative_to(REPO))


def source_of(file: File) -> Path:
    path = Path(file.src_uri)
    return REPO / path.relative_to(OUTSIDE) if path.is_relative_to(OUTSIDE) else DOCS / path


def follow(page: Path, link: str) -> Path:
    target = (page.parent / link).resolve()
    return target / "README.md" if target.is_dir() else target


def on_config(config: MkDocsConfig) -> None:
    """Each heading of the index becomes a section, and each table row a group in it.

    The look-up tables at the index's end stay out of the navigation.
    """
    index = DOCS / "README.md"
    config.nav = [{"Home": index.name}]
    for section in index.read_text().partition("<!-- look-up tables -->")[0].split("\n## ")[1:]:
        title, *lines = section.splitlines()
        entries: list[object] = []
        for line in lines:
            links = re.findall(r"\[(.+?)\]\((.+?)\)", line)
            pages = [{text: site_path(follow(index, link))} for text, link in links if link.endswith(".md")]
            entries += [{line.split("|")[1].strip(): pages}] if pages and line.startswith("|") else pages
        config.nav.append({title: entries})


def on_files(files: Files, config: MkDocsConfig) -> None:
    for name in "site.css", "site.js":
        files.append(File.generated(config, name, abs_src_path=str(Path(__file__).with_name(name))))
    unread = [source_of(file) for file in files.documentation_pages()]
    while unread:
        page = unread.pop()
        for link in LINK_TARGET.findall(page.read_text()):
            target = follow(page, link)
            if target.is_file() and site_path(target) not in files.src_uris:
                files.append(File.generated(config, site_path(target), abs_src_path=str(target),
                                            inclusion=InclusionLevel.NOT_IN_NAV))
                if target.suffix == ".md":
                    unread.append(target)


def format_tabs(block: re.Match[str]) -> str:
    tabs = (tab.partition("\n") for tab in re.split(r"(?m)^### ", block[1])[1:])
    return "".join(f'=== "{title}"\n{textwrap.indent(body, "    ")}' for title, _, body in tabs)


def indent_list_item(item: re.Match[str]) -> str:
    """Python-Markdown needs four spaces below an item, and a blank line after one with several blocks."""
    if not item[1]:  # a code block
        return item[0]
    return item[0].replace("\n" + " " * len(item[1]), "\n    ") + ("\n" if "\n\n" in item[0] else "")


def format_messages(markdown: str) -> str:
    """Gives each message a heading, so that a search leads to the message and not to its table."""
    markdown = MESSAGE_ROW.sub(r"### \1\n\n> \2\n\n**Cause:** \3<br>**Remedy:** \4\n", markdown)
    return re.sub(r"(?m)^\|.*\n\|---.*\n", "", markdown)


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    source = source_of(page.file)

    def relocate(link: re.Match[str]) -> str:
        target = follow(source, link[0])
        if not target.is_file():
            return link[0]
        return os.path.relpath(site_path(target), Path(page.file.src_uri).parent)

    if source == DOCS / "reference/messages.md":
        markdown = format_messages(markdown)
        page.meta["search"] = {"boost": 2}
    elif source.is_relative_to(DOCS / "internals") or not source.is_relative_to(DOCS):
        page.meta["search"] = {"boost": 0.3}
    markdown = re.sub(r"(?m)^( *```)text$", r"\1{.text .output .no-copy}", markdown)
    markdown = re.sub(r"(?m)^```python(?=\n%)", "```text", markdown)  # a magic is not Python syntax
    markdown = LIST_ITEM.sub(indent_list_item, markdown)
    return TABS.sub(format_tabs, LINK_TARGET.sub(relocate, markdown))


def on_page_content(html: str, **_: object) -> str:
    """In a table, GitHub needs `\\|` for a bar in code, where Python-Markdown keeps the backslash."""
    return re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
