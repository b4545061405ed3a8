"""Rewrite the generated parts of docs/."""

from scripts.pages.generate import render_result_pages
from scripts.pages.reference import PAGE, render_reference

PAGE.write_text(render_reference())
for path, text in render_result_pages():
    path.write_text(text)
