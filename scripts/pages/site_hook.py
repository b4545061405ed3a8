"""The mkdocs hook that adds the help of every command to the site. mkdocs.yml names it."""

import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PYTHON = ROOT / ".venv" / "bin" / "python"
"""mkdocs has an environment of its own, in which stressor cannot be imported."""
PAGE = "reference/commands.md"


def on_files(files: Any, *, config: Any) -> Any:
    # The tests import this module in an environment without mkdocs.
    from mkdocs.structure.files import File

    files.append(File.generated(config, PAGE, content=render_page()))
    return files


def render_page() -> str:
    return subprocess.check_output((PYTHON, "-m", "scripts.pages.reference"), cwd=ROOT, encoding="utf-8")
