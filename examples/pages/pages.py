"""Downloads the page at the url of a document, and counts its words and its links."""

from __future__ import annotations

import urllib.request
from html.parser import HTMLParser


def download(doc: dict[str, str]) -> dict[str, str]:
    """Return the page, which weir merges into the document."""
    with urllib.request.urlopen(doc["url"]) as page:
        return {"html": page.read().decode()}


def words(doc: dict[str, str]) -> dict[str, str | int]:
    """Count the words of the page."""
    return {"url": doc["url"], "length": len(doc["html"]), "words": _Counts(doc["html"]).words}


def links(doc: dict[str, str]) -> dict[str, str | int]:
    """Count the links of the page."""
    return {"url": doc["url"], "length": len(doc["html"]), "links": _Counts(doc["html"]).links}


class _Counts(HTMLParser):
    def __init__(self, html: str) -> None:
        super().__init__()
        self.words = self.links = 0
        self.feed(html)
        self.close()

    def handle_data(self, data: str) -> None:
        self.words += len(data.split())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.links += tag == "a"
