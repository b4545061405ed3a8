"""The command that adds an optional library to the running installation.

It names the library, never an extra of stressor: on PyPI, that name belongs to another project, whose command of the
same name could replace `stressor abort`.
"""

import os
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

_PIPX_GLOBAL_HOME = "/opt/pipx"
"""The default of $PIPX_GLOBAL_HOME (pipx 1.22)."""


def format_install_command(library: str) -> str:
    """Return the shell command that installs `library` where this process can import it."""
    return shlex.join(build_install_argv(library, Path(sys.prefix), sys.executable, os.environ))


def build_install_argv(library: str, prefix: Path, interpreter: str, env: Mapping[str, str]) -> tuple[str, ...]:
    """Choose the installer that made the Python environment in `prefix`.

    A library's programs need not be on PATH: stressor looks for them next to its interpreter.
    """
    settings = _read_venv_settings(prefix)
    argv: tuple[str, ...]
    if os.path.exists(prefix / "pipx_metadata.json"):
        global_venvs = Path(env.get("PIPX_GLOBAL_HOME") or _PIPX_GLOBAL_HOME, "venvs")
        scope = ("--global",) if prefix.parent.resolve() == global_venvs.resolve() else ()
        # pipx knows an environment by its directory's name, which includes any --suffix.
        argv = ("pipx", "inject", *scope, prefix.name, library)
    elif "uv" in settings:
        # uv's environments have no pip, and `uv tool install --with` would fetch the tool by its name.
        argv = ("uv", "pip", "install", "--python", interpreter, library)
    else:
        argv = (interpreter, "-m", "pip", "install", library)
    # Outside a virtual environment, pip falls back to the user's own directory.
    if settings and not os.access(prefix, os.W_OK):
        return ("sudo", *argv)
    return argv


def _read_venv_settings(prefix: Path) -> set[str]:
    """Return the keys of pyvenv.cfg. There are none outside a virtual environment."""
    try:
        lines = (prefix / "pyvenv.cfg").read_text(errors="replace").splitlines()
    except OSError:
        return set()
    return {line.partition("=")[0].strip() for line in lines}
