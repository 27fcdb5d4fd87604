"""Builds the manual's site, compares it with the Markdown pages, and uses it in Chromium."""

import json
import re
import shutil
import threading
from functools import cache, partial
from html.parser import HTMLParser
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
from markdown_it import MarkdownIt

from tests.support import ROOT
from tests.support.nodejs import copy_scripts
from tests.support.processes import run, run_combined

DOCS = ROOT / "docs"
PAGES = re.findall(r"\]\(([\w/-]+)\.md\)", (DOCS / "README.md").read_text())
DIAGRAM_PAGES = {
    "topology.svg": "start/concepts.html",
    "logout-during-partition.svg": "reference/consistency.html",
    "redis-write.svg": "internals/redis-keys.html",
    "eviction.svg": "internals/in-sync-set.html",
    "storage.svg": "internals/storage.html",
}
BLOCK_TAGS = {"h1", "h2", "h3", "h4", "ul", "ol", "li", "pre", "table", "tr", "td", "th", "blockquote"}


class Html(HTMLParser):
    """A page's IDs and URLs, and the block tags and text of its article."""

    def __init__(self, text):
        super().__init__()
        self.ids = set()
        self.links = []
        self.resources = []
        self.content = []
        self.is_in_article = False
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        attributes = dict(attrs)
        self.ids.add(attributes.get("id"))
        if url := attributes.get("href") or attributes.get("src"):
            (self.links if tag == "a" else self.resources).append(url)
        self.is_in_article |= tag == "article"
        if self.is_in_article and tag in BLOCK_TAGS:
            self.content.append(f"<{tag}>")

    def handle_endtag(self, tag):
        self.is_in_article &= tag != "article"
        if self.is_in_article and tag in BLOCK_TAGS:
            self.content.append(f"</{tag}>")

    def handle_data(self, data):
        if self.is_in_article:
            self.content.append(data)

    def blocks(self):
        """Omits whitespace and permalinks."""
        return re.split(r"(?=<\w+>)", re.sub(r"[\s¶]", "", "".join(self.content)))


@cache
def read_html(path):
    return Html(path.read_text())


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def site(directory):
    run(DOCS / "site/build", directory / "manual")
    return directory / "manual"


@pytest.fixture(scope="module", params=["http", "file"])
def base_url(request, site):
    if request.param == "file":
        yield f"{site.as_uri()}/"
        return
    # The site must work below a path prefix.
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(QuietHandler, directory=site.parent)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/{site.name}/"
        server.shutdown()


@pytest.fixture
def small_docs(tmp_path):
    """The docs directory of a repository with one page, which the test writes."""
    docs = tmp_path / "repository/docs"
    shutil.copytree(DOCS / "site", docs / "site")
    (docs / "README.md").write_text("# Manual\n\n## Start\n\n- [Page](page.md)\n")
    return docs


def test_reader_searches_and_sees_diagrams_without_other_hosts(base_url, tmp_path, pytestconfig):
    copy_scripts(Path(__file__).parent, tmp_path, "puppeteer-core@24.43.1")
    env = {"SCREENSHOTS": pytestconfig.option.screenshots}
    seen = json.loads(run("node", tmp_path / "reader.mjs", base_url, *DIAGRAM_PAGES.values(), env=env))
    assert seen["errors"] == []
    assert DIAGRAM_PAGES.keys() <= set(seen["images"])
    assert any("search_index" in url for url in seen["requests"])
    assert [url for url in seen["requests"] if not url.startswith((base_url, "data:", "blob:"))] == []


def test_pages_have_the_same_blocks_and_text_as_in_commonmark(site):
    parser = MarkdownIt("commonmark").enable("table")
    for name in PAGES:
        markdown = (DOCS / f"{name}.md").read_text()
        expected = Html(f"<article>{parser.render(markdown)}</article>").blocks()
        actual = read_html(site / f"{name}.html").blocks()
        # The site adds the path to a link that leads to a directory.
        without_paths = partial(re.sub, r"\([\w./-]+\)", "")
        assert list(map(without_paths, actual)) == list(map(without_paths, expected)), name


def test_links_resolve_and_resources_are_local(site):
    for path in site.rglob("*.html"):
        page = read_html(path)
        assert [url for url in page.resources if urlsplit(url).netloc] == [], path
        # A server shows this page under any path, so its links are absolute.
        if path.name == "404.html":
            continue
        for url in map(urlsplit, {*page.links, *page.resources}):
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            assert target.is_relative_to(site.resolve()) and target.is_file(), f"{path}: {url.path}"
            assert not url.fragment or unquote(url.fragment) in read_html(target).ids, f"{path}: {url.geturl()}"


def test_navigation_follows_the_index(site):
    sidebar = (site / "index.html").read_text().split("<article")[0]
    assert re.findall(r'href="(\w+/[\w-]+)\.html" class="md-nav__link', sidebar) == PAGES


def test_tooling_is_left_out(site):
    assert not (site / "check").exists()
    assert not (site / "site").exists()


def test_links_that_leave_the_manual(small_docs, tmp_path):
    (small_docs.parent / "deploy").mkdir()
    (small_docs.parent / "deploy/node.conf").write_text("port 7400\n")
    (small_docs.parent / "deploy/cluster.key").write_text("untracked secret\n")
    (small_docs / "page.md").write_text("# Page\n\nSee [a file](../deploy/node.conf) and [its directory](../deploy).\n")
    site = tmp_path / "manual"
    # A second build replaces the first.
    for _ in range(2):
        run(small_docs / "site/build", site)
    assert "source/deploy/node.conf.html" in read_html(site / "page.html").links
    assert "itsdirectory(deploy)" in "".join(read_html(site / "page.html").blocks())
    assert "port 7400" in (site / "source/deploy/node.conf.html").read_text()
    assert not list(site.rglob("cluster.key*"))


@pytest.mark.parametrize("target", ["absent.md", "README.md#absent", "../absent.toml"])
def test_dead_link_fails_the_build(small_docs, tmp_path, target):
    (small_docs / "page.md").write_text(f"# Page\n\n[Link]({target})\n")
    assert target in run_combined(small_docs / "site/build", tmp_path / "manual", status=1)


def test_build_keeps_a_directory_with_other_files(tmp_path):
    (tmp_path / "notes.txt").touch()
    assert "neither empty nor an earlier build" in run_combined(DOCS / "site/build", tmp_path, status=2)
    assert (tmp_path / "notes.txt").exists()
