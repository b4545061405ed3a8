"""Rewrite the generated parts of docs/."""

from scripts.pages import findings, reference
from scripts.pages.generate import render_result_pages

for path, text in render_result_pages():
    path.write_text(text)
reference.PAGE.write_text(reference.render_reference(has_full_help=False))
findings.PAGE.write_text(findings.render_findings(findings.load_table(), findings.collect_codes()))
