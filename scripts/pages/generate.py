"""The pages and pictures under docs/ that are generated from recorded results."""

from collections.abc import Iterator
from pathlib import Path

from scripts import ROOT
from scripts.pages import abort, diagnosis, nightly, recovery, sections
from scripts.pages.results import load_result

RESULT_PAGES = {"abort": abort, "diagnosis": diagnosis, "nightly": nightly, "recovery": recovery}


def render_result_pages() -> Iterator[tuple[Path, str]]:
    """Yield the path and text of each page and picture that shows a recorded result.

    Several sections share a page, so write each file before taking the next.
    """
    for name, module in RESULT_PAGES.items():
        yield ROOT / "docs" / f"{name}-evidence.md", module.render(load_result(name))
    for name in sections.SECTIONS:
        yield sections.render_page(name)
    for name in sections.PICTURES:
        yield sections.render_picture(name)
