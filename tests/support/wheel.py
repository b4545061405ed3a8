"""Install this checkout as a user would: from a wheel, into a new virtual environment."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.support.paths import ROOT


def install_wheel(venv: Path, source: Path = ROOT) -> None:
    """Install the wheel and its dependencies, in the versions of requirements.lock."""
    wheels = venv.with_name("wheels")
    build = (sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation")
    subprocess.run((*build, "-w", wheels, source), check=True, timeout=120)
    pins = venv.with_name("pins.txt")
    lock = (source / "requirements.lock").read_text()
    pins.write_text("\n".join(re.findall(r"^\S+==[^\s;\\]+", lock, re.MULTILINE)) + "\n")
    # The links to this Python may lead through root's home, which other users cannot read.
    subprocess.run((os.path.realpath(sys.executable), "-m", "venv", venv), check=True, timeout=120)
    (wheel,) = wheels.glob("stressor-*.whl")
    pip = (venv / "bin" / "pip", "install", "-q", "--disable-pip-version-check")
    # Whatever else this process would import from must not count as installed.
    bare = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    subprocess.run((*pip, "-c", pins, wheel), check=True, timeout=400, env=bare)
