"""A Debian base from debootstrap, for building the load image where no registry is reachable.

Nothing here runs as part of `lab build` or `lab up`.
"""

import fcntl
import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from stressor.access.config.load_image import read_default_base
from stressor.lab import golang
from stressor.lab.paths import LabPaths
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.rootfs import find_apt_mirror, unmount_inside

SUITE = "trixie"
_LIMIT_S = 1800.0
_UNUSED_DIRS = ("var/cache/apt/archives", "var/lib/apt/lists", "usr/share/man", "usr/share/locale")
_MODULES_DIR = "/var/cache/go-modules"
_GO_VARIABLES = {"GOPROXY": f"file://{_MODULES_DIR}", "GOSUMDB": "off"}
"""The image build reads vegeta's modules from the base. Go verified them when this machine downloaded them."""


def bootstrap_base(paths: LabPaths) -> Path:
    """Return the base's root directory, bootstrapping it on first use. Raises LabError."""
    target = paths.cache / "lab" / f"base-{SUITE}"
    with _lock_cache(paths):
        if not target.exists():
            partial = target.with_name(f".{target.name}.part")
            unmount_inside(partial)
            shutil.rmtree(partial, ignore_errors=True)
            mirror = find_apt_mirror()
            argv = ["debootstrap", "--variant=minbase", SUITE, str(partial), *([mirror] if mirror else [])]
            run_checked(argv, timeout_s=_LIMIT_S, cwd=Path("/"))
            unmount_inside(partial)
            for name in _UNUSED_DIRS:
                shutil.rmtree(partial / name, ignore_errors=True)
            partial.rename(target)
    return target


def download_vegeta_modules(paths: LabPaths) -> Path:
    """Return a GOPROXY directory for `go install` of vegeta, filling it on first use. Raises LabError."""
    target = paths.cache / "lab" / f"vegeta-modules-{golang.VEGETA.version}"
    with _lock_cache(paths):
        if not target.exists():
            go = golang.ensure_toolchain(lambda _text: None)
            with tempfile.TemporaryDirectory(dir=target.parent, prefix=".modules-") as folder:
                env = golang.build_go_environment(paths) | {"GOMODCACHE": folder, "GOFLAGS": "-modcacherw"}
                # With -n, Go downloads what the build needs and compiles nothing.
                argv = [go, "install", "-n", f"{golang.VEGETA.package}@{golang.VEGETA.version}"]
                run_checked(argv, env=env, timeout_s=_LIMIT_S, cwd=Path("/"))
                Path(folder, "cache", "download").rename(target)
    return target


def prepare_builder_environment(paths: LabPaths) -> dict[str, str]:
    """Return variables that give buildah a private image store in the cache. Raises LabError.

    The store has the base under the Containerfile's default name, which imitates a pull. The base also has
    vegeta's Go modules, because a build cannot reach a module proxy that needs this machine's certificates.
    """
    base, modules = bootstrap_base(paths), download_vegeta_modules(paths)
    store = paths.cache / "lab" / f"image-store-{golang.VEGETA.version}"
    variables = {"CONTAINERS_STORAGE_CONF": str(store / "storage.conf"), "BUILDAH_ISOLATION": "chroot"}
    variables["GOPROXY"] = _GO_VARIABLES["GOPROXY"]  # `stressor image build` passes it on.
    env, name = {**os.environ, **variables}, read_default_base()
    with _lock_cache(paths):
        store.mkdir(exist_ok=True)
        settings = {"driver": "overlay", "graphroot": str(store / "graph"), "runroot": str(store / "run")}
        lines = (f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        (store / "storage.conf").write_text("".join(("[storage]\n", *lines)))
        if run_unchecked(["buildah", "inspect", "--type=image", name], env=env).returncode != 0:
            container = run_checked(["buildah", "from", "scratch"], env=env).strip()
            run_checked(["buildah", "add", container, str(base), "/"], env=env, timeout_s=_LIMIT_S)
            run_checked(["buildah", "add", container, str(modules), _MODULES_DIR], env=env, timeout_s=_LIMIT_S)
            options = [f"--env={key}={value}" for key, value in _GO_VARIABLES.items()]
            run_checked(["buildah", "config", *options, container], env=env)
            run_checked(["buildah", "commit", "--rm", container, name], env=env, timeout_s=_LIMIT_S)
    return variables


@contextmanager
def _lock_cache(paths: LabPaths) -> Iterator[None]:
    (paths.cache / "lab").mkdir(parents=True, exist_ok=True)
    with (paths.cache / "lab" / "base.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
