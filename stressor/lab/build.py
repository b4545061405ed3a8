"""Build the lab's artifacts into the cache directory.

Each is keyed by its inputs and published by an atomic rename, so an interrupted build can resume.
"""

import hashlib
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from stressor.lab import binaries, cgroups, golang, rootfs
from stressor.lab import images as lab_images
from stressor.lab.paths import LabPaths
from stressor.lab.process import run_checked
from stressor.lab.versions import ETCD_RELEASES, LabReleases, LabVersions

_PAUSE_SOURCE = Path(__file__).with_name("pause.c")
_SEED_VERSION = "1"
"""Part of the cache key. Increment it when `_SEED_SCRIPT` changes."""

# Runs inside the root filesystem: unpacks every image into the containerd root bound there.
_SEED_SCRIPT = """\
set -eu
containerd >/tmp/containerd.log 2>&1 & daemon=$!
tries=0
until ctr version >/dev/null 2>&1; do
    tries=$((tries + 1))
    [ $tries -lt 150 ] || { cat /tmp/containerd.log >&2; exit 1; }
    sleep 0.1
done
for tar in /mnt/*.tar; do ctr -n k8s.io images import "$tar"; done
kill $daemon
wait $daemon || true
sync
"""


@dataclass(frozen=True, slots=True)
class LabArtifacts:
    """Paths of the built artifacts in the cache."""

    releases: LabReleases
    programs: dict[str, Path]
    root: Path
    seed: Path
    """A containerd root folder in which every image is imported and unpacked."""
    images: tuple[str, ...]
    load_image: str


def _build_pause(paths: LabPaths, progress: Callable[[str], None]) -> Path:
    source = _PAUSE_SOURCE.read_bytes()
    target = paths.cache / "lab" / f"pause-{hashlib.sha256(source).hexdigest()[:12]}"
    if not target.exists():
        progress("pause (C): usually under 1 s")
        target.parent.mkdir(parents=True, exist_ok=True)
        partial = target.with_name(f".{target.name}.part")
        run_checked(["gcc", "-Os", "-static", "-s", "-Wall", "-o", str(partial), str(_PAUSE_SOURCE)])
        partial.rename(target)
    return target


def _list_images(
    paths: LabPaths, root: Path, pause: Path, programs: dict[str, Path], releases: LabReleases
) -> tuple[lab_images.ImageSpec, ...]:
    """Return all images, with the load image last."""
    names = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
    etcd = {name: programs[name] for name in ("etcd", "etcdctl", "etcdutl")}
    return (
        *(lab_images.define_program_image(name, releases.kubernetes, {name: programs[name]}, root) for name in names),
        lab_images.define_program_image("etcd", releases.etcd_image_tag, etcd, root),
        lab_images.define_pause_image(pause),
        lab_images.define_load_image(root, paths.image_folder, programs["vegeta"]),
    )


def _build_image_tars(
    paths: LabPaths, image_specs: tuple[lab_images.ImageSpec, ...], progress: Callable[[str], None]
) -> Path:
    """Return a directory with one tar per image, deleting stale ones."""
    folder = paths.cache / "lab" / "images"
    folder.mkdir(parents=True, exist_ok=True)
    for image in image_specs:
        target = folder / _make_tar_name(paths, image)
        if not target.exists():
            progress(f"image {image.name}: usually 1-2 s")
            lab_images.write_image(image, target)
    keep = {_make_tar_name(paths, image) for image in image_specs}
    for stale in folder.iterdir():
        if stale.name not in keep:
            stale.unlink()
    return folder


def _make_tar_name(paths: LabPaths, image: lab_images.ImageSpec) -> str:
    """Combine the image name with a hash of its files' sizes and mtimes, which the tag does not capture."""
    digest = hashlib.sha256()
    for name, path in sorted(image.files.items()):
        file_stat = path.stat()
        digest.update(f"{name}\0{file_stat.st_size}\0{file_stat.st_mtime_ns}\0".encode())
    return f"{digest.hexdigest()[:12]}_{image.file_name}"


def _build_containerd_seed(paths: LabPaths, root: Path, tars: Path, progress: Callable[[str], None]) -> Path:
    names = " ".join([_SEED_VERSION, root.name, *sorted(tar.name for tar in tars.iterdir())])
    key = hashlib.sha256(names.encode()).hexdigest()[:12]
    target = paths.cache / "lab" / f"seed-{key}"
    if target.exists():
        return target
    progress("containerd store with all images unpacked: usually 10-20 s")
    partial = target.with_name(f".{target.name}.part")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    run_checked(
        ["systemd-nspawn", "--quiet", "--machine=stressor-seed", "--register=no",
         "--keep-unit", "--as-pid2",
         "--private-network", "--capability=all", "--resolv-conf=off", "--timezone=off",
         "--link-journal=no", "--volatile=overlay", "-D", str(root),
         f"--bind={partial}:/var/lib/containerd", f"--bind-ro={tars}:/mnt",
         "/bin/sh", "-c", _SEED_SCRIPT],
        timeout_s=300,
        cwd=Path("/"),
    )  # fmt: skip
    # `lab down` does this too, but finds them only when it runs in the same cgroup.
    cgroups.remove_build_leftovers(cgroups.read_hierarchies())
    partial.rename(target)
    for stale in target.parent.glob("seed-*"):
        if stale != target:
            shutil.rmtree(stale, ignore_errors=True)
    return target


def describe_load_image(paths: LabPaths) -> lab_images.ImageSpec:
    """Return the spec of the load image, without building it."""
    vegeta = golang.get_binary_path(paths, golang.VEGETA)
    return lab_images.define_load_image(rootfs.get_rootfs_path(paths), paths.image_folder, vegeta)


def is_cache_cold(paths: LabPaths, versions: LabVersions) -> bool:
    """Return whether an artifact is missing that may take minutes and gigabytes to build."""
    # A download can fail, and Kubernetes is then compiled.
    if binaries.is_compilable(versions.kubernetes) and not binaries.find_cached_release(paths, versions.kubernetes):
        return True
    always_compiled = (*golang.list_etcd_programs(versions.etcd), golang.VEGETA)
    return bool(binaries.find_missing_programs(paths, always_compiled)) or not rootfs.get_rootfs_path(paths).exists()


def build_artifacts(paths: LabPaths, versions: LabVersions, progress: Callable[[str], None]) -> LabArtifacts:
    """Build the missing artifacts. Raises LabError, or LabRefused without Kubernetes binaries or a Go toolchain."""
    kubernetes_release = binaries.obtain_kubernetes(paths, versions.kubernetes, progress)
    releases = LabReleases(kubernetes_release, ETCD_RELEASES[versions.etcd])
    go_programs = golang.list_programs(releases)
    binaries.build_programs(paths, progress, go_programs)
    programs = {entry.name: golang.get_binary_path(paths, entry) for entry in go_programs}
    root = rootfs.build_rootfs(paths, progress)
    image_specs = _list_images(paths, root, _build_pause(paths, progress), programs, releases)
    tars = _build_image_tars(paths, image_specs, progress)
    return LabArtifacts(
        releases=releases,
        programs=programs,
        root=root,
        seed=_build_containerd_seed(paths, root, tars, progress),
        images=tuple(image.name for image in image_specs),
        load_image=image_specs[-1].name,
    )
