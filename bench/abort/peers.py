"""Install and locate the other tools: Python packages in a separate virtual environment, the rest from Debian."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DEBIAN = {"pdsh": "pdsh", "clush": "clustershell", "fio": "fio", "ssh": "openssh-client"}
"""Program to package."""


def get_peers_bin() -> Path:
    return _get_cache_dir() / "bench-peers" / "bin"


def _get_cache_dir() -> Path:
    if os.environ.get("STRESSOR_CACHE"):
        return Path(os.environ["STRESSOR_CACHE"])
    base = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    return Path(base) / "stressor"


def list_python_packages() -> tuple[str, ...]:
    """The extra `bench` of pyproject.toml, without what Debian has."""
    text = (ROOT / "pyproject.toml").read_text()
    requirements: list[str] = tomllib.loads(text)["project"]["optional-dependencies"]["bench"]
    return tuple(requirements)


def install_peers() -> None:
    """Install what is missing; seconds when nothing is."""
    missing = sorted({DEBIAN[name] for name in DEBIAN if shutil.which(name) is None})
    if missing:
        env = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        subprocess.run(("apt-get", "update", "-qq"), check=True, timeout=300, env=env)
        argv = ("apt-get", "install", "-y", "-qq", "--no-install-recommends", *missing)
        subprocess.run(argv, check=True, timeout=600, env=env)
    stamp = get_peers_bin().parent / "stamp"
    want = "\n".join(list_python_packages())
    if stamp.exists() and stamp.read_text() == want:
        return
    # parallel-ssh has no build for Python 3.15.
    subprocess.run(("python3.14", "-m", "venv", str(get_peers_bin().parent)), check=True, timeout=120)
    pip = (str(get_peers_bin() / "python"), "-m", "pip", "install", "-q", *list_python_packages())
    subprocess.run(pip, check=True, timeout=900)
    stamp.write_text(want)


def read_versions() -> dict[str, str]:
    commands = {
        "ssh": ("ssh", "-V"),
        "pdsh": ("pdsh", "-V"),
        "clush": ("clush", "--version"),
        "fio": ("fio", "--version"),
        "ansible": (str(get_peers_bin() / "ansible"), "--version"),
    }
    result = {name: _read_first_line(argv) for name, argv in commands.items()}
    script = "import importlib.metadata as m; print(*(m.version(x) for x in {!r}))"
    peers = ("asyncssh", "parallel-ssh")
    output = _read_first_line((str(get_peers_bin() / "python"), "-c", script.format(peers)))
    result |= dict(zip(peers, output.split(), strict=False))
    result["paramiko"] = _read_first_line((sys.executable, "-c", script.format(("paramiko",))))
    return result


def _read_first_line(argv: tuple[str, ...]) -> str:
    try:
        completed = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    except OSError:
        return "missing"
    lines = (completed.stdout + completed.stderr).strip().splitlines()
    return lines[0] if lines else "unknown"
