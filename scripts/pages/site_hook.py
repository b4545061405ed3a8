"""The mkdocs hook that replaces the index of commands with their full help. mkdocs.yml names it."""

import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PYTHON = ROOT / ".venv" / "bin" / "python"
"""mkdocs has an environment of its own, in which stressor cannot be imported."""


def on_page_markdown(markdown: str, *, page: Any, **_: Any) -> str:
    if page.file.src_uri != "reference/commands.md":
        return markdown
    return subprocess.check_output((PYTHON, "-m", "scripts.pages.reference"), cwd=ROOT, encoding="utf-8")
