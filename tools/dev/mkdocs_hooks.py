"""Adapts the pages in docs/, which are written for GitHub, to the documentation site."""

import json
import logging
import posixpath
import re
from pathlib import Path

from markdown_it import MarkdownIt

# A warning from a logger below "mkdocs" fails a strict build.
log = logging.getLogger("mkdocs.hooks")

LIST_INDENT = 4


def on_nav(nav, files, **_):
    """Requires every page to be in the menu. MkDocs 1.4 has no setting for that."""
    listed = {page.file.src_uri for page in nav.pages}
    for file in files.documentation_pages():
        if file.src_uri not in listed:
            log.warning("docs/%s is not in the menu; add it to nav in mkdocs.yml", file.src_uri)


def on_page_markdown(markdown, page, config, **_):
    if page.is_homepage:
        introduction, sections = markdown.split("\n## ", 1)
        markdown = f"{introduction}\n{read_guarantees(config)}\n## {sections}"
    markdown = markdown.replace("../README.md#guarantees)", "README.md#guarantees)")
    directory = posixpath.join("docs", posixpath.dirname(page.file.src_uri))
    markdown = rewrite_repository_links(markdown, directory, config.repo_url)
    return convert_from_commonmark(markdown)


def on_post_build(config, **_):
    """Lets a search for save_handler find session.save_handler.

    With a dot in the search plugin's separator, Material 8 would no longer find the full name,
    because it does not apply that setting to queries.
    """
    path = Path(config.site_dir, "search/search_index.json")
    index = json.loads(path.read_bytes())
    for section in index["docs"]:
        names = re.findall(r"(?<=\w\.)\w+_\w+", f"{section['title']} {section['text']}")
        section["text"] = " ".join([section["text"], *sorted(set(names))])
    if not any("save_handler" in section["text"].split() for section in index["docs"]):
        log.warning("the search index has no entry for save_handler")
    path.write_text(json.dumps(index), encoding="utf-8")


def read_guarantees(config):
    """Returns that section of the repository's README, with links relative to docs/."""
    readme = Path(config.docs_dir, "../README.md").read_text(encoding="utf-8")
    section = re.search(r"^## Guarantees\n.*?(?=^## )", readme, re.MULTILINE | re.DOTALL)
    if not section:
        log.warning('README.md has no section "Guarantees" for the home page')
        return ""
    return section[0].replace("](docs/", "](")


def rewrite_repository_links(markdown, directory, repo_url):
    """Points the links that leave docs/ at the repository."""

    def rewrite(link):
        path = posixpath.normpath(posixpath.join(directory, link[1]))
        if path.startswith("docs/"):
            return link[0]
        return f"]({repo_url}/blob/main/{path})"

    return re.sub(r"\]\((\.\./[^)]+)\)", rewrite, markdown)


def convert_from_commonmark(markdown):
    """Rewrites what Python-Markdown would silently render differently from GitHub.

    It needs four spaces before the contents of a list item, and a blank line to start a list or to
    end a nested block. In a table, it would print the backslash of an escaped pipe in code.
    """
    source = markdown.split("\n")
    lines = source.copy()
    item_starts = set()
    for token in MarkdownIt().enable("table").parse(markdown):
        if token.type == "list_item_open":
            start, end = token.map
            item_starts.add(start)
            marker = re.match(r" *(\S+ *)", source[start])[1]
            padding = " " * (LIST_INDENT - len(marker))
            for i in range(start + 1, end):
                lines[i] = padding + lines[i]
        elif token.type == "table_open":
            for i in range(*token.map):
                lines[i] = re.sub(r"`[^`]*`", lambda code: code[0].replace(r"\|", "|"), lines[i])
    for i in item_starts:
        lines[i] = "\n" + lines[i]
    return "\n".join(lines)
