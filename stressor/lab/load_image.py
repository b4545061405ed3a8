"""Build the lab's load image with `stressor image build`, so that it has the programs that users get.

The lab needs no registry. The base is Debian from debootstrap, in an image store of buildah's in the cache.
"""

import fcntl
import gzip
import hashlib
import json
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from stressor.access.config.load_image import compute_default_image
from stressor.lab import golang, rootfs
from stressor.lab.paths import IMAGE_REPOSITORY, LabPaths
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.state import write_atomic
from stressor.load.image.model import VEGETA_VERSION

SUITE = "trixie"
"""The release of the Containerfile's default base."""
BASE_IMAGE = f"localhost/stressor-lab-base:{SUITE}"
_LIMIT_S = 1800.0
_UNUSED_DIRS = ("var/cache/apt/archives", "var/lib/apt/lists", "usr/share/man", "usr/share/locale")
_VEGETA_PACKAGE = "github.com/tsenart/vegeta/v12"
_MODULES_DIR = "/var/cache/go-modules"
_GO_VARIABLES = {"GOPROXY": f"file://{_MODULES_DIR}", "GOSUMDB": "off"}
"""The image build reads vegeta's modules from the base. Go verified them when this machine downloaded them."""


def _compute_tag() -> str:
    inputs = " ".join([compute_default_image(), VEGETA_VERSION, SUITE])
    return hashlib.sha256(inputs.encode()).hexdigest()[:12]


def compute_image_name() -> str:
    """Return the image's name. It is not the default one, so that the lab's nodes can still lack that."""
    return f"{IMAGE_REPOSITORY}/load:{_compute_tag()}"


def get_archive_path(paths: LabPaths) -> Path:
    return paths.cache / "lab" / f"load-image-{_compute_tag()}" / "load.tar"


def build_load_image(paths: LabPaths, progress: Callable[[str], None]) -> Path:
    """Return the image as a docker-archive, building it unless it is cached. Raises LabError."""
    target = get_archive_path(paths)
    if target.exists():
        return target
    variables = prepare_image_store(paths, progress)
    with _lock_cache(paths), tempfile.TemporaryDirectory(prefix="stressor-lab-image-") as folder:
        if target.exists():
            return target
        progress("load image (stressor image build): usually 3-7 min")
        packed = Path(folder, "load.tar.gz")
        argv = [sys.executable, "-m", "stressor", "image", "build", "--builder=buildah", f"--base={BASE_IMAGE}"]
        argv += [f"--image={compute_image_name()}", f"--output={packed}"]
        env = {**os.environ, **variables, "PYTHONPATH": str(Path(__file__).resolve().parents[2])}
        run_checked(argv, env=env, timeout_s=_LIMIT_S, cwd=Path("/"))
        for stale in (paths.cache / "lab").glob("load-image-*"):
            shutil.rmtree(stale)
        target.parent.mkdir()
        partial = target.with_name(f".{target.name}.part")
        # containerd 1.6 imports only a plain archive.
        with gzip.open(packed) as source, partial.open("wb") as plain:
            shutil.copyfileobj(source, plain)
        partial.rename(target)
    return target


def prepare_image_store(paths: LabPaths, progress: Callable[[str], None]) -> dict[str, str]:
    """Return variables that give buildah a private image store with BASE_IMAGE. Raises LabError.

    The base also has vegeta's Go modules, because a build cannot reach a module proxy that needs this machine's
    certificates.
    """
    store = paths.cache / "lab" / f"image-store-{VEGETA_VERSION}"
    variables = {"CONTAINERS_STORAGE_CONF": str(store / "storage.conf"), "BUILDAH_ISOLATION": "chroot"}
    variables["GOPROXY"] = _GO_VARIABLES["GOPROXY"]  # `stressor image build` passes it on.
    env = {**os.environ, **variables}
    with _lock_cache(paths):
        store.mkdir(exist_ok=True)
        settings = {"driver": "overlay", "graphroot": str(store / "graph"), "runroot": str(store / "run")}
        lines = (f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        write_atomic(store / "storage.conf", "".join(("[storage]\n", *lines)))
        if run_unchecked(["buildah", "inspect", "--type=image", BASE_IMAGE], env=env).returncode != 0:
            base, modules = _bootstrap_base(paths, progress), _download_vegeta_modules(paths, progress)
            container = run_checked(["buildah", "from", "scratch"], env=env).strip()
            run_checked(["buildah", "add", container, str(base), "/"], env=env, timeout_s=_LIMIT_S)
            run_checked(["buildah", "add", container, str(modules), _MODULES_DIR], env=env, timeout_s=_LIMIT_S)
            options = [f"--env={key}={value}" for key, value in _GO_VARIABLES.items()]
            run_checked(["buildah", "config", *options, container], env=env)
            run_checked(["buildah", "commit", "--rm", container, BASE_IMAGE], env=env, timeout_s=_LIMIT_S)
    return variables


def _bootstrap_base(paths: LabPaths, progress: Callable[[str], None]) -> Path:
    target = paths.cache / "lab" / f"base-{SUITE}"
    if not target.exists():
        progress("base of the load image (debootstrap): usually 1-2 min")
        partial = rootfs.bootstrap_debian(target, SUITE)
        for name in _UNUSED_DIRS:
            shutil.rmtree(partial / name, ignore_errors=True)
        partial.rename(target)
    return target


def _download_vegeta_modules(paths: LabPaths, progress: Callable[[str], None]) -> Path:
    """Return a GOPROXY directory for `go install` of vegeta."""
    target = paths.cache / "lab" / f"vegeta-modules-{VEGETA_VERSION}"
    if not target.exists():
        go = golang.ensure_toolchain(progress)
        with tempfile.TemporaryDirectory(dir=target.parent, prefix=".modules-") as folder:
            env = golang.build_go_environment(paths) | {"GOMODCACHE": folder, "GOFLAGS": "-modcacherw"}
            # With -n, Go downloads what the build needs and compiles nothing.
            argv = [go, "install", "-n", f"{_VEGETA_PACKAGE}@{VEGETA_VERSION}"]
            run_checked(argv, env=env, timeout_s=_LIMIT_S, cwd=Path("/"))
            Path(folder, "cache", "download").rename(target)
    return target


@contextmanager
def _lock_cache(paths: LabPaths) -> Iterator[None]:
    """Tests use the store in parallel, and without the lab's lock."""
    (paths.cache / "lab").mkdir(parents=True, exist_ok=True)
    with (paths.cache / "lab" / "base.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
