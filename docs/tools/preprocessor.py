"""The preprocessor for mdbook. Pages are written for a git host, and this fits them to the site.

- It adds a page for each file outside the book to which a link leads.
- It fills in the generated tables.
- A link to a story of a running Explorer becomes a link to that story's page in the site.
"""

from __future__ import annotations

import json
import posixpath
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pages import BLOCK, ROOT, Wrong
from tables import filled

STORIES = "stories"
STORY = re.compile(r"http://127\.0\.0\.1:8300/story/(?P<name>[\w-]+)/walk")
# Code comes first, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(rf"{BLOCK.pattern}|`[^`\n]*`|\]\((?P<target>[^)\s]+)\)", BLOCK.flags)
PICTURES = (".png", ".svg")
LANGUAGES = {".rs": "rust", ".py": "python", ".toml": "toml", ".json": "json", ".yml": "yaml", ".go": "go"}


def in_site(file: str) -> str:
    """The path in the book for a file of the repository."""
    # mdbook makes its sidebar of the summary, and no page.
    if file.startswith("docs/") and file.endswith((".md", *PICTURES)) and file != "docs/SUMMARY.md":
        path = file.removeprefix("docs/")
    else:
        path = f"repository/{file}" if file.endswith(".md") else f"source/{file}.md"
    # mdbook writes a README as index.html, but does not change the links to it.
    return re.sub(r"(^|/)README\.md$", r"\1index.md", path)


class Site:
    """Makes pages of the files below `root`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        # The files outside the book to which the pages so far have links.
        self.linked: set[str] = set()

    def page(self, file: str) -> str:
        if not file.endswith(".md"):
            code = (self.root / file).read_text(encoding="utf-8")
            return f"# {file}\n\n``````{LANGUAGES.get(Path(file).suffix, 'text')}\n{code.rstrip()}\n``````\n"
        return CODE_OR_LINK.sub(
            lambda match: f"]({self._link(file, match['target'])})" if match["target"] else match[0],
            filled(self.root, (self.root / file).read_text(encoding="utf-8")),
        )

    def _link(self, file: str, target: str) -> str:
        here = posixpath.dirname(in_site(file)) or "."
        if story := STORY.fullmatch(target):
            return posixpath.relpath(f"{STORIES}/{story['name']}.html", here)
        if re.match(r"#|\w+:", target):
            return target
        path, mark, anchor = target.partition("#")
        linked = posixpath.normpath(posixpath.join(posixpath.dirname(file), path))
        if linked.startswith(("../", "/")) or not (self.root / linked).is_file():
            raise Wrong(f"{file}: the link {target} leads to no file of the repository")
        if in_site(linked).startswith(("repository/", "source/")):
            if linked.endswith(PICTURES):
                raise Wrong(f"{file}: the site has only the pictures below docs/, so move {linked} there")
            self.linked.add(linked)
        return posixpath.relpath(in_site(linked), here) + mark + anchor

    def linked_pages(self) -> dict[str, str]:
        """The pages of the linked files, and of the files to which these have links in turn."""
        found: dict[str, str] = {}
        while waiting := self.linked - found.keys():
            found |= {file: self.page(file) for file in waiting}
        return dict(sorted(found.items()))


def chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def chapter(name: str, path: str, content: str, below: list[Any]) -> dict[str, Any]:
    fields = {"name": name, "content": content, "path": path, "source_path": path}
    return {"Chapter": {**fields, "number": None, "sub_items": below, "parent_names": []}}


def listing(title: str, directory: str, pages: dict[str, str]) -> dict[str, Any]:
    """A chapter with links to those of `pages` that belong in `directory`."""
    files = [file for file in pages if in_site(file).startswith(f"{directory}/")]
    links = "".join(f"- [{file}]({posixpath.relpath(in_site(file), directory)})\n" for file in files)
    below = [chapter(file, in_site(file), pages[file], []) for file in files]
    return chapter(title, f"{directory}/all.md", f"# {title}\n\n{links}", below)


def main() -> None:
    # mdbook first asks whether a renderer is supported. Status 0 says that it is.
    if sys.argv[1:2] == ["supports"]:
        return
    _, book = json.load(sys.stdin)
    site = Site(ROOT)
    for page in chapters(book["items"]):
        if page["source_path"]:
            page["content"] = site.page(f"docs/{page['source_path']}")
    pages = site.linked_pages()
    book["items"] += [
        {"PartTitle": "From the repository"},
        listing("Other pages", "repository", pages),
        listing("Source files", "source", pages),
    ]
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    try:
        main()
    except Wrong as error:
        sys.exit(str(error))
