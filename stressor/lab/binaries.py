"""Put the lab's programs into the cache: copy prebuilt ones, and compile the others."""

import os
import re
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from stressor.lab import conda, golang, images
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.golang import GoProgram, get_binary_path
from stressor.lab.paths import BINARIES_VARIABLE, LabPaths
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.versions import COMPILED_KUBERNETES_RELEASES, CONDA_PINS, CondaPin, get_minor_version, parse_version

_RELEASE = r"v\d+\.\d+\.\d+"
_VERSION_LIMIT_S = 20.0
_PROGRAM_NAMES = ", ".join(program.name for program in golang.KUBERNETES_PROGRAMS)


def find_missing_programs(paths: LabPaths, programs: Sequence[GoProgram]) -> tuple[GoProgram, ...]:
    return tuple(program for program in programs if not get_binary_path(paths, program).exists())


def _find_prebuilt(program: GoProgram, directory: Path | None = None) -> Path | None:
    """Find the same version in `directory`, or without one on PATH.

    A wrapper script would not run in an image. A program on PATH may need any library, so it must be static.
    """
    if directory is None:
        on_path = shutil.which(program.name)
        if not on_path or not images.is_static_binary(Path(on_path)):
            return None
        executable = Path(on_path)
    else:
        executable = directory / program.name
        if not executable.is_file() or not images.is_elf_binary(executable):
            return None
    with suppress(LabError):
        output = run_unchecked([str(executable), *program.version_argv], timeout_s=_VERSION_LIMIT_S).stdout
        if re.search(rf"(^|[ v]){re.escape(program.version.lstrip('v'))}(\s|$)", output):
            return executable
    return None


@contextmanager
def _publish_program(paths: LabPaths, program: GoProgram) -> Iterator[Path]:
    """Yield the path to write the program to, and then move it into the cache atomically."""
    target = get_binary_path(paths, program)
    target.parent.mkdir(parents=True, exist_ok=True)
    partial = target.with_name(f".{target.name}.{os.urandom(4).hex()}.part")
    try:
        yield partial
        partial.chmod(0o755)
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)


def build_programs(paths: LabPaths, progress: Callable[[str], None], programs: Sequence[GoProgram]) -> None:
    """Take each missing program from PATH, or compile it. Raises LabError with the compiler's output."""
    go = ""
    for program in find_missing_programs(paths, programs):
        with _publish_program(paths, program) as partial:
            if prebuilt := _find_prebuilt(program):
                progress(f"{program.name} {program.version}: taken from {prebuilt}")
                shutil.copyfile(prebuilt, partial)
            else:
                go = go or golang.ensure_toolchain(progress)
                progress(f"{program.name} {program.version}: usually {program.typical_duration} on 2 cores")
                golang.compile_program(paths, program, go, partial)


def _copy_release(paths: LabPaths, release: str, directory: Path) -> None:
    """Copy Kubernetes from `directory` into the cache. Raises LabRefused unless each program reports `release`."""
    sources: dict[GoProgram, Path] = {}
    # All are checked before the first is copied, so that a bad directory leaves nothing in the cache.
    for program in golang.list_kubernetes_programs(release):
        source = _find_prebuilt(program, directory)
        if source is None:
            raise LabRefused(
                f"{directory / program.name} is missing, is no executable Linux binary, or does not report "
                f"{release}: the directory needs {_PROGRAM_NAMES} of one release"
            )
        sources[program] = source
    for program, source in sources.items():
        with _publish_program(paths, program) as partial:
            shutil.copyfile(source, partial)


def _is_release_cached(paths: LabPaths, release: str) -> bool:
    return not find_missing_programs(paths, golang.list_kubernetes_programs(release))


def is_compilable(version: str) -> bool:
    """Return whether the lab has Go pins for this minor version of Kubernetes."""
    return version in COMPILED_KUBERNETES_RELEASES


def find_cached_release(paths: LabPaths, version: str) -> str | None:
    """Return a complete release of this minor version of Kubernetes: the compiled one, or else the newest."""
    compiled = COMPILED_KUBERNETES_RELEASES.get(version)
    if compiled and _is_release_cached(paths, compiled):
        return compiled
    releases = []
    for folder in (paths.cache / "lab").glob(f"kubernetes-v{version}.*"):
        match = re.search(_RELEASE, folder.name)
        if match and _is_release_cached(paths, match[0]):
            releases.append(match[0])
    return max(releases, key=parse_version, default=None)


def read_directory_release(directory: Path, version: str) -> str:
    """Return the release of the kubeadm in `directory`. Raises LabRefused unless it is of the minor `version`."""
    try:
        output = run_checked([str(directory / "kubeadm"), "version", "-o", "short"], timeout_s=_VERSION_LIMIT_S)
    except LabError as error:
        raise LabRefused(f"{error}: name a directory that has {_PROGRAM_NAMES}") from error
    release = output.strip()
    if not re.fullmatch(_RELEASE, release):
        raise LabRefused(f"{directory}/kubeadm reports {release!r}: use an upstream release, such as v{version}.0")
    if get_minor_version(release) != version:
        raise LabRefused(
            f"{directory} has Kubernetes {release}, not {version}: change --kubernetes-version, "
            f"or the directory in --binaries or {BINARIES_VARIABLE}"
        )
    return release


def download_release(paths: LabPaths, pin: CondaPin, progress: Callable[[str], None]) -> None:
    """Put conda-forge's build of a release into the cache. Raises LabError."""
    client = conda.find_client()
    progress(f"Kubernetes {pin.release}: downloading conda-forge's packages with {client}")
    with conda.download_kubernetes(client, pin, paths.cache / "lab" / ".conda.part") as directory:
        _copy_release(paths, pin.release, directory)


def obtain_kubernetes(paths: LabPaths, version: str, progress: Callable[[str], None]) -> str:
    """Return the release to run for a minor version: from the user's directory, the cache or conda-forge.

    Without any of these, return the release that `build_programs` can compile. Raises LabRefused if there is none.
    """
    if paths.binaries is not None:
        # No fallback: the user would believe that the lab runs the programs of this directory.
        release = read_directory_release(paths.binaries, version)
        if not _is_release_cached(paths, release):
            progress(f"Kubernetes {release}: taken from {paths.binaries}")
            _copy_release(paths, release, paths.binaries)
        return release
    if cached_release := find_cached_release(paths, version):
        return cached_release
    if version not in CONDA_PINS:
        return COMPILED_KUBERNETES_RELEASES[version]
    pin = CONDA_PINS[version]
    try:
        download_release(paths, pin, progress)
    except (LabError, OSError) as error:
        reason = f"Kubernetes {version} could not be taken from conda-forge ({error})"
        remedy = f"provide a working micromamba, or name a directory of binaries in --binaries or {BINARIES_VARIABLE}"
        if not is_compilable(version):
            compilable = " and ".join(COMPILED_KUBERNETES_RELEASES.values())
            raise LabRefused(f"{reason}, and only {compilable} can be compiled: {remedy}") from error
        compiled = COMPILED_KUBERNETES_RELEASES[version]
        progress(f"{reason}, so {compiled} will be compiled. To save that time, {remedy}")
        return compiled
    return pin.release
