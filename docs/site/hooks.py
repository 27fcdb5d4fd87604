"""Adapts MkDocs to pages that are written for GitHub, so that the pages need no changes for the site."""

import json
import os
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files, InclusionLevel

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
PARSER = MarkdownIt("commonmark").enable("table")
# The first alternative skips code spans. A link's text may wrap, and may contain code spans itself.
CODE_OR_LINK = re.compile(r"`[^`]*`|\[(?P<text>(?:`[^`]*`|[^\[\]`])*)\]\((?P<target>[^)\s]+)\)")
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"
LEXERS = {".cjs": "js", ".proto": "protobuf", ".service": "ini", ".yml": "yaml"}


def on_config(config: MkDocsConfig) -> None:
    """Builds the navigation from the headings and lists of docs/README.md."""
    config.nav = [{"Contents": "README.md"}]
    for node in SyntaxTreeNode(PARSER.parse((DOCS / "README.md").read_text())).children:
        if node.type == "heading":
            title = node.children[0].content
        elif node.type == "bullet_list":
            config.nav.append({title: list(navigation_entries(node))})


def navigation_entries(bullet_list: SyntaxTreeNode) -> Iterator[dict[str, Any]]:
    for item in bullet_list.children:
        paragraph, *sublists = item.children
        first = paragraph.children[0].children[0]
        title = "".join(node.content for node in first.walk() if not node.children)
        yield {title: list(navigation_entries(sublists[0])) if sublists else first.attrs["href"]}


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Converts the pages, and adds a page for each file outside docs/ that a link leads to."""
    pending = [(DOCS / file.src_uri, file) for file in files.documentation_pages()]
    while pending:
        path, file = pending.pop()
        is_outside = not path.is_relative_to(DOCS)
        markdown = path.read_text() if path.suffix == ".md" else source_page(path)
        markdown, linked_paths = resolve_links(to_python_markdown(markdown), path)
        file.content_string = NOT_SEARCHED + markdown if is_outside else markdown
        for linked in linked_paths:
            if not linked.is_relative_to(DOCS) and site_path(linked) not in files.src_uris:
                added = File.generated(config, site_path(linked), content="", inclusion=InclusionLevel.NOT_IN_NAV)
                files.append(added)
                pending.append((linked, added))
    files.append(File.generated(config, "assets/iframe-worker.js", content=search_worker_shim(files)))
    files.append(File.generated(config, "assets/manual.css", abs_src_path=str(DOCS / "site/manual.css")))


def site_path(path: Path) -> str:
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    # Web servers often hide names that start with a dot.
    parts = [re.sub(r"^\.", "dot-", part) for part in path.relative_to(ROOT).parts]
    return posixpath.join("source", *parts).removesuffix(".md") + ".md"


def source_page(path: Path) -> str:
    text = path.read_text()
    fence = "```" + max(re.findall("`+", text), key=len, default="")
    lexer = LEXERS.get(path.suffix, path.suffix[1:])
    return f"# {path.name}\n\n`{path.relative_to(ROOT)}` in the repository:\n\n{fence}{lexer}\n{text}\n{fence}\n"


def resolve_links(markdown: str, page: Path) -> tuple[str, list[Path]]:
    """Points relative links at their targets in the site. Also returns the linked files."""
    linked_paths = []

    def resolve(match: re.Match[str]) -> str:
        if not match["target"] or re.match(r"#|\w+:", match["target"]):
            return match[0]
        name, separator, anchor = match["target"].partition("#")
        path = Path(os.path.normpath(page.parent / name))
        if not (path.exists() and path.is_relative_to(ROOT)):
            raise PluginError(f"{page.relative_to(ROOT)} links to {name}, which is not in the repository")
        if path == DOCS:
            path = DOCS / "README.md"
        # A directory may contain untracked files, so the site only names it.
        if path.is_dir() or path.is_relative_to(DOCS / "check") or path.is_relative_to(DOCS / "site"):
            location = f"`{path.relative_to(ROOT)}`"
            return (
                match["text"] if match["text"].strip("`/") == location.strip("`") else f"{match['text']} ({location})"
            )
        linked_paths.append(path)
        target = posixpath.relpath(site_path(path), posixpath.dirname(site_path(page)) or ".")
        return f"[{match['text']}]({target}{separator}{anchor})"

    lines = markdown.splitlines(keepends=True)
    blocks = {tuple(token.map) for token in PARSER.parse(markdown) if token.type == "inline" and token.map}
    for start, end in sorted(blocks, reverse=True):
        lines[start:end] = [CODE_OR_LINK.sub(resolve, "".join(lines[start:end]))]
    return "".join(lines), linked_paths


def to_python_markdown(markdown: str) -> str:
    """Rewrites the CommonMark constructs that MkDocs's parser reads differently."""
    lines = markdown.splitlines()
    needs_blank_line = set()
    # Inner blocks come first, because indenting an item also moves its content.
    for node in reversed(list(SyntaxTreeNode(PARSER.parse(markdown)).walk(include_self=False))):
        if not node.map:
            continue
        start, end = node.map
        if node.type == "fence":
            # Words after the language only select the block for a test.
            lines[start] = re.sub(r"(```+\S*).*", r"\1", lines[start])
        elif node.type == "tr":
            # GitHub removes the backslash before a pipe even in a code span.
            lines[start] = re.sub(r"`[^`]*`", lambda span: span[0].replace(r"\|", "|"), lines[start])
        elif node.type == "list_item":
            padding = " " * (4 - len(f"{node.info}{node.markup} "))
            lines[start + 1 : end] = [line and padding + line for line in lines[start + 1 : end]]
            # The next item would otherwise continue this item's last block.
            if any(not line for line in lines[start:end]):
                needs_blank_line.add(end)
        elif node.type in ("bullet_list", "ordered_list", "table") and node.level == 0:
            needs_blank_line.add(start)
    return "".join(f"\n{line}\n" if number in needs_blank_line else f"{line}\n" for number, line in enumerate(lines))


def search_worker_shim(files: Files) -> str:
    """Returns a script that runs the search worker from a blob, because browsers load none from a file: URL."""
    (worker,) = (file for file in files if re.search(r"workers/search\..*\.js$", file.src_uri))
    return f"""if (location.protocol === "file:") {{
  const script = URL.createObjectURL(new Blob([{json.dumps(worker.content_string)}], {{ type: "text/javascript" }}));
  window.Worker = class extends Worker {{
    constructor() {{
      super(script);
    }}
  }};
}}
"""
