"""Rewrite the generated parts of docs/."""

from scripts.pages import findings
from scripts.pages.generate import render_result_pages

for path, text in render_result_pages():
    path.write_text(text)
findings.PAGE.write_text(findings.render_findings(findings.load_table(), findings.collect_codes()))
