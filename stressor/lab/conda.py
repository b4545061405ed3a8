"""Download conda-forge's Kubernetes packages with micromamba, mamba or conda."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from stressor.lab.errors import LabError
from stressor.lab.process import run_checked
from stressor.lab.versions import CondaPin

_CLIENTS = ("micromamba", "mamba", "conda")
_PACKAGES = ("kubernetes-server", "kubernetes-node", "kubernetes-client")
_DOWNLOAD_LIMIT_S = 600.0
"""The packages have up to 140 MiB. A slower download saves no time against compiling."""


def find_client() -> str:
    """Return the first client on PATH. Raises LabError if there is none."""
    for name in _CLIENTS:
        if client := shutil.which(name):
            return client
    raise LabError("micromamba, mamba and conda are not on PATH")


@contextmanager
def download_kubernetes(client: str, pin: CondaPin, work_dir: Path) -> Iterator[Path]:
    """Yield a directory with the programs of `pin`, and delete `work_dir` afterwards. Raises LabError."""
    prefix = work_dir / "environment"
    # --no-deps: the dependencies are not pinned, and the programs need nothing but the C library.
    argv = [client, "create", "--yes", "--quiet", "--no-deps", "--prefix", str(prefix)]
    argv += ["--override-channels", "--channel", "conda-forge"]
    argv += [f"{package}={pin.version}={pin.build}" for package in _PACKAGES]
    # A package cache of its own is deleted with the environment, and the user's does not grow.
    env = {**os.environ, "CONDA_PKGS_DIRS": str(work_dir / "packages")}
    shutil.rmtree(work_dir, ignore_errors=True)
    work_dir.mkdir(parents=True, exist_ok=True)
    try:
        run_checked(argv, timeout_s=_DOWNLOAD_LIMIT_S, env=env)
        yield prefix / "bin"
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)
