"""Build the lab's artifacts into the cache directory.

Each is keyed by its inputs and published by an atomic rename, so an interrupted build can resume.
"""

import hashlib
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from stressor.lab import binaries, cgroups, golang, load_image, rootfs
from stressor.lab import images as lab_images
from stressor.lab.paths import LabPaths
from stressor.lab.process import run_checked
from stressor.lab.versions import COREDNS_RELEASE, ETCD_RELEASES, LabReleases, LabVersions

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
    root: Path, pause: Path, programs: dict[str, Path], releases: LabReleases
) -> tuple[lab_images.ImageSpec, ...]:
    """Return the images that the lab assembles from its programs."""
    names = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
    etcd = {name: programs[name] for name in ("etcd", "etcdctl", "etcdutl")}
    return (
        *(lab_images.define_program_image(name, releases.kubernetes, {name: programs[name]}, root) for name in names),
        lab_images.define_program_image("etcd", releases.etcd_image_tag, etcd, root),
        lab_images.define_pause_image(pause),
    )


def _list_addon_images(
    root: Path, programs: dict[str, Path], releases: LabReleases
) -> tuple[lab_images.ImageSpec, ...]:
    return (
        lab_images.define_kube_proxy_image(releases.kubernetes, programs["kube-proxy"], root),
        lab_images.define_program_image("coredns", COREDNS_RELEASE, {"coredns": programs["coredns"]}, root),
    )


def _build_image_tar(paths: LabPaths, image: lab_images.ImageSpec, progress: Callable[[str], None]) -> Path:
    """Return the image's docker-archive. A new one replaces those of the image's other tags and contents."""
    target = paths.cache / "lab" / "images" / _make_tar_name(image)
    if not target.exists():
        progress(f"image {image.name}: usually 1-2 s")
        target.parent.mkdir(parents=True, exist_ok=True)
        repository = image.file_name.rpartition("_")[0]
        for stale in target.parent.glob(f"*_{repository}_*"):
            stale.unlink()
        lab_images.write_image(image, target)
    return target


def _make_tar_name(image: lab_images.ImageSpec) -> str:
    """Combine the image name with a hash of its files' sizes and mtimes, which the tag does not capture."""
    digest = hashlib.sha256()
    for name, path in sorted(image.files.items()):
        file_stat = path.stat()
        digest.update(f"{name}\0{file_stat.st_size}\0{file_stat.st_mtime_ns}\0".encode())
    return f"{digest.hexdigest()[:12]}_{image.file_name}"


def _build_containerd_seed(
    paths: LabPaths, root: Path, tars: list[Path], prefix: str, progress: Callable[[str], None]
) -> Path:
    """Return the seed with these images. A new one replaces the others whose names have this prefix."""
    names = " ".join([_SEED_VERSION, root.name, *(f"{tar.parent.name}/{tar.name}" for tar in tars)])
    key = hashlib.sha256(names.encode()).hexdigest()[:12]
    target = paths.cache / "lab" / f"{prefix}-{key}"
    if target.exists():
        return target
    progress("containerd store with all images unpacked: usually 10-20 s")
    partial = target.with_name(f".{target.name}.part")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    binds = [f"--bind-ro={tar}:/mnt/{tar.name}" for tar in tars]
    run_checked(
        ["systemd-nspawn", "--quiet", "--machine=stressor-seed", "--register=no",
         "--keep-unit", "--as-pid2",
         "--private-network", "--capability=all", "--resolv-conf=off", "--timezone=off",
         "--link-journal=no", "--volatile=overlay", "-D", str(root),
         f"--bind={partial}:/var/lib/containerd", *binds,
         "/bin/sh", "-c", _SEED_SCRIPT],
        timeout_s=300,
        cwd=Path("/"),
    )  # fmt: skip
    # `lab down` does this too, but finds them only when it runs in the same cgroup.
    cgroups.remove_build_leftovers(cgroups.read_hierarchies())
    partial.rename(target)
    for stale in target.parent.glob(f"{prefix}-*"):
        if stale != target:
            shutil.rmtree(stale, ignore_errors=True)
    return target


def is_cache_cold(paths: LabPaths, versions: LabVersions) -> bool:
    """Return whether an artifact is missing that may take minutes and gigabytes to build."""
    # A download can fail, and Kubernetes is then compiled.
    if binaries.is_compilable(versions.kubernetes) and not binaries.find_cached_release(paths, versions.kubernetes):
        return True
    if binaries.find_missing_programs(paths, golang.list_etcd_programs(versions.etcd)):
        return True
    return not (rootfs.get_rootfs_path(paths).exists() and load_image.get_archive_path(paths).exists())


def build_artifacts(
    paths: LabPaths, versions: LabVersions, progress: Callable[[str], None], *, with_addons: bool = False
) -> LabArtifacts:
    """Build the missing artifacts. Raises LabError, or LabRefused without Kubernetes binaries or a Go toolchain.

    CoreDNS takes minutes to compile, so it and the add-ons' images are built only `with_addons`.
    """
    kubernetes_release = binaries.obtain_kubernetes(paths, versions.kubernetes, progress)
    releases = LabReleases(kubernetes_release, ETCD_RELEASES[versions.etcd])
    go_programs = golang.list_programs(releases)
    if with_addons:
        go_programs += (golang.COREDNS,)
    with ThreadPoolExecutor(max_workers=1) as pool:
        # debootstrap and apt use one core, so the load image is built beside the rest.
        load_image_build = pool.submit(load_image.build_load_image, paths, progress)
        binaries.build_programs(paths, progress, go_programs)
        root = rootfs.build_rootfs(paths, progress)
    programs = {entry.name: golang.get_binary_path(paths, entry) for entry in go_programs}
    image_specs = _list_images(root, _build_pause(paths, progress), programs, releases)
    if with_addons:
        image_specs += _list_addon_images(root, programs, releases)
    tars = [_build_image_tar(paths, image, progress) for image in image_specs]
    tars.append(load_image_build.result())
    load_image_name = load_image.compute_image_name()
    return LabArtifacts(
        releases=releases,
        programs=programs,
        root=root,
        seed=_build_containerd_seed(paths, root, tars, "addon-seed" if with_addons else "seed", progress),
        images=(*(image.name for image in image_specs), load_image_name),
        load_image=load_image_name,
    )
