"""Rewrite the generated pages under docs/."""

from scripts import ROOT
from scripts.pages.generate import render_result_pages
from scripts.pages.names import render_names
from scripts.pages.reference import render_reference

(ROOT / "docs" / "cli.md").write_text(render_reference())
(ROOT / "docs" / "names.md").write_text(render_names())
for path, text in render_result_pages():
    path.write_text(text)
