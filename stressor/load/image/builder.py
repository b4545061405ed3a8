"""Build, export and push images with podman, docker or buildah."""

import gzip
import hashlib
import json
import os
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from stressor.access.config.load_image import get_build_context_dir, get_containerfile_path
from stressor.access.kube.images import is_valid_image_name
from stressor.base.common.supervisor import build_prefix
from stressor.base.errors import ConfigError, Refused
from stressor.load.image.archive import (
    ELF_HEADER_BYTES,
    ArchiveError,
    ImageArchive,
    parse_elf_architecture,
    read_archive,
)
from stressor.load.image.model import VEGETA_VERSION, ImageError

BUILDERS = ("podman", "docker", "buildah")
PROBE_DEADLINE_S = 20.0
BUILD_DEADLINE_S = 3600.0
BASE_LABEL = "dev.stressor.base"
VEGETA_SUFFIX = "-vegeta"
"""Ends the recipe of an image with vegeta, and the default tag of `image build --with-vegeta`."""
_VEGETA_OPTIONS = (f"--build-arg=VEGETA={VEGETA_VERSION}", "--build-arg=GOPROXY")
RECIPE_LABEL = "dev.stressor.recipe"
_ERROR_LINES = 12
_PROXY_VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
_BASE_PROGRAM = "usr/bin/apt-get"
OFFLINE_ADVICE = (
    "run `stressor image build --output FILE` on another machine, and pass that file with --image-file "
    "(`stressor docs closed-networks`)"
)


@dataclass(frozen=True, slots=True)
class StoredImage:
    """An image in the builder's store. `base` and `recipe` are empty unless `stressor image build` built it."""

    architecture: str
    base: str
    recipe: str


@dataclass(frozen=True, slots=True)
class Builder:
    """One of BUILDERS. Methods raise ImageError with the end of the builder's output."""

    program: str

    def inspect_image(self, image: str) -> StoredImage | None:
        """Return None if the store does not have the image."""
        result = self._run(("inspect", "--type=image", image), PROBE_DEADLINE_S)
        if result.returncode != 0:
            return None
        try:
            document = json.loads(result.stdout)
            if self.program == "buildah":
                architecture, config = document["OCIv1"]["architecture"], document["OCIv1"]["config"]
            else:
                architecture, config = document[0]["Architecture"], document[0]["Config"]
            labels = config.get("Labels") or {}
        except (ValueError, LookupError, TypeError) as error:
            raise ImageError(f"cannot parse the output of `{self.program} inspect {image}`: {error!r}") from error
        return StoredImage(architecture, labels.get(BASE_LABEL, ""), labels.get(RECIPE_LABEL, ""))

    def build_image(self, image: str, base: str, architecture: str, recipe: str, *, use_cache: bool) -> None:
        """Build the shipped Containerfile on the image `base`."""
        options = (
            *(() if self.program == "docker" else ("--layers",)),
            *(() if use_cache else ("--no-cache",)),
            f"--platform=linux/{architecture}",
            f"--build-arg=BASE={base}",
            *(_VEGETA_OPTIONS if recipe.endswith(VEGETA_SUFFIX) else ()),
            # docker takes none of them from the shell. Only the name is passed, because a value may hold a password.
            *(f"--build-arg={name}" for name in _PROXY_VARIABLES if os.environ.get(name)),
            f"--label={BASE_LABEL}={base}",
            f"--label={RECIPE_LABEL}={recipe}",
            f"--file={get_containerfile_path()}",
            f"--tag={image}",
        )
        self._run_checked(("build", *options, str(get_build_context_dir())))

    def import_base(self, root: Path, name: str, architecture: str) -> None:
        """Store a root filesystem, given as a directory or a tarball, as the image `name`."""
        if self.program == "buildah":
            container = self._run_checked(("from", f"--arch={architecture}", "scratch")).strip()
            try:
                self._run_checked(("add", container, str(root), "/"))
                self._run_checked(("commit", container, name))
            finally:
                self._run(("rm", container), PROBE_DEADLINE_S)
            return
        platform = f"--platform=linux/{architecture}" if self.program == "docker" else f"--arch={architecture}"
        with _open_as_tarball(root) as tarball:
            self._run_checked(("import", platform, str(tarball), name))

    def export_image(self, image: str, folder: Path) -> ImageArchive:
        """Write the image to an archive in `folder`."""
        plain, packed = folder / "image.tar", folder / "image.tar.gz"
        if self.program == "buildah":
            self._run_checked(("push", image, f"docker-archive:{plain}:{image}"))
        else:
            self._run_checked(("save", f"--output={plain}", image))
        with plain.open("rb") as source, gzip.open(packed, "wb", compresslevel=1) as target:
            shutil.copyfileobj(source, target)
        plain.unlink()
        try:
            return read_archive(packed)
        except ArchiveError as error:
            raise ImageError(f"the export of {image} by {self.program} is unusable: {error}") from error

    def push_image(self, image: str, target: str, *, auth_file: Path | None, verify_tls: bool) -> None:
        """Push `image` as `target`. Without `auth_file`, the builder uses its own login."""
        remedy = f"If the registry needs a password, run `{self.program} login` or pass --authfile."
        if self.program != "docker":
            options = (*((f"--authfile={auth_file}",) if auth_file else ()), f"--tls-verify={str(verify_tls).lower()}")
            self._run_checked(("push", *options, image, f"docker://{target}"), remedy)
            return
        if not verify_tls:
            raise ConfigError(("docker has no --no-tls-verify: add the registry to the daemon's insecure-registries",))
        self._run_checked(("tag", image, target))
        if auth_file is None:
            self._run_checked(("push", target), remedy)
            return
        # docker takes a directory with a config.json.
        with tempfile.TemporaryDirectory(prefix="stressor-auth-") as folder:
            Path(folder, "config.json").symlink_to(auth_file.absolute())
            self._run_checked((f"--config={folder}", "push", target), remedy)

    def describe_problem(self) -> str:
        """Return why the builder cannot work, such as a docker client without a daemon, or ""."""
        if shutil.which(self.program) is None:
            return "not installed"
        try:
            result = self._run(("images", "--quiet"), PROBE_DEADLINE_S)
        except ImageError as error:
            return str(error)
        return "" if result.returncode == 0 else result.stderr.strip().partition("\n")[0] or "cannot list images"

    def _run_checked(self, arguments: Sequence[str], remedy: str = "") -> str:
        result = self._run(arguments, BUILD_DEADLINE_S)
        if result.returncode != 0:
            lines = [f"  {line}" for line in (result.stdout + result.stderr).strip().splitlines()[-_ERROR_LINES:]]
            head = f"`{self.program} {arguments[0]}` exited with {result.returncode}:"
            raise ImageError("\n".join(filter(None, (head, *lines, remedy))))
        return result.stdout

    def _run(self, arguments: Sequence[str], limit_s: float) -> subprocess.CompletedProcess[str]:
        try:
            # Rootless podman and buildah leave a process that holds their user namespace.
            argv = (*build_prefix(keep_on_success=True), self.program, *arguments)
            return subprocess.run(
                argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", timeout=limit_s
            )
        except subprocess.TimeoutExpired as error:
            raise ImageError(f"`{self.program} {arguments[0]}` did not finish within {limit_s:g} s") from error
        except OSError as error:
            raise ImageError(f"cannot start {self.program}: {error.strerror}") from error


def select_builder(name: str | None, image: str) -> Builder:
    """Return the named builder, or else a working one, preferably one that has `image`. Raises Refused."""
    working, problems = list[Builder](), list[str]()
    for builder in map(Builder, (name,) if name else BUILDERS):
        if problem := builder.describe_problem():
            problems.append(f"  {builder.program}: {problem.removesuffix('.')}.")
        elif builder.inspect_image(image) is not None:
            return builder
        else:
            working.append(builder)
    if not working:
        remedy = (
            f"Install podman, docker or buildah, set stressor_load_image to a registry's image, or {OFFLINE_ADVICE}."
        )
        raise Refused("\n".join(("REFUSED: no image builder works.", *problems, remedy)), code="no-image-builder")
    return working[0]


def find_local_base(base: str) -> Path | None:
    """Return the directory or tarball that `base` names, or None for an image name. Raises ConfigError."""
    path = Path(base)
    if path.is_dir():
        if not (path / _BASE_PROGRAM).exists():
            raise ConfigError((f"--base {base}: not a Debian root filesystem: it has no {_BASE_PROGRAM}",))
        return path.absolute()
    if path.is_file():
        if not os.access(path, os.R_OK) or not tarfile.is_tarfile(path):
            raise ConfigError((f"--base {base}: not a readable tar archive (plain, gzip, bzip2 or xz)",))
        return path.absolute()
    is_path = base.startswith(".") or base.endswith((".tar", ".tar.gz", ".tgz", ".tar.xz"))
    if is_path or not is_valid_image_name(base):
        raise ConfigError((f"--base {base}: no such file or directory, and not an image name",))
    return None


def read_base_architecture(root: Path) -> str | None:
    """Return the architecture of a root filesystem's programs. None if it is unknown: the built image then shows it."""
    with suppress(OSError, EOFError, tarfile.TarError):
        if root.is_dir():
            with (root / _BASE_PROGRAM).open("rb") as file:
                return parse_elf_architecture(file.read(ELF_HEADER_BYTES))
        with tarfile.open(root) as archive:
            for entry in archive:
                if entry.isfile() and entry.name.removeprefix("./") == _BASE_PROGRAM:
                    program = archive.extractfile(entry)
                    return None if program is None else parse_elf_architecture(program.read(ELF_HEADER_BYTES))
    return None


def compute_base_name(root: Path, architecture: str) -> str:
    """Return the image name of a local base. It changes when the tarball or the installed packages change."""
    marker = root / "var/lib/dpkg/status"
    status = (marker if marker.is_file() else root).stat()
    digest = hashlib.sha256(os.fsencode(f"{root} {status.st_size} {status.st_mtime_ns} {architecture}"))
    return f"localhost/stressor-base:{digest.hexdigest()[:12]}"


@contextmanager
def _open_as_tarball(root: Path) -> Iterator[Path]:
    if root.is_file():
        yield root
        return
    with tempfile.TemporaryDirectory(prefix="stressor-base-") as folder:
        path = Path(folder, "base.tar")
        try:
            with tarfile.open(path, "w") as archive:
                archive.add(root, arcname=".")
        except OSError as error:
            raise ImageError(f"cannot pack {root}: {error}. Pack it with `sudo tar` and pass the tarball.") from error
        yield path
