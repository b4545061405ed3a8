"""Build single-layer docker-archive images with tarfile.

All entries have the same owner and mtime, so equal content gives an equal digest.
"""

import hashlib
import io
import json
import struct
import tarfile
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from stressor.lab import paths
from stressor.lab.errors import LabError
from stressor.lab.process import run_checked

_C_LIBRARY_FILES = (
    "lib64/ld-linux-x86-64.so.2",
    "lib/x86_64-linux-gnu/libc.so.6",
    "lib/x86_64-linux-gnu/libdl.so.2",
    "lib/x86_64-linux-gnu/libpthread.so.0",
    "lib/x86_64-linux-gnu/libresolv.so.2",
)
"""What a Go program needs if it is not static. From 1.33, conda-forge's control plane needs the loader."""
_XTABLES_PROGRAM = "/usr/sbin/xtables-nft-multi"
_XTABLES_NAMES = ("iptables", "iptables-save", "iptables-restore", "ip6tables", "ip6tables-save", "ip6tables-restore")
_XTABLES_EXTENSIONS_DIR = "usr/lib/x86_64-linux-gnu/xtables"


@dataclass(frozen=True, slots=True)
class ImageSpec:
    """The contents of an image, keyed by path without a leading slash."""

    name: str
    files: dict[str, Path]
    links: dict[str, str] = field(default_factory=dict)
    directories: dict[str, int] = field(default_factory=dict)
    executable: frozenset[str] = frozenset()
    entry_point: tuple[str, ...] = ()

    @property
    def file_name(self) -> str:
        return self.name.replace("/", "_").replace(":", "_") + ".tar"


def define_program_image(name: str, tag: str, programs: dict[str, Path], root: Path) -> ImageSpec:
    """Define an image of binaries on PATH, as kubeadm's manifests expect, with the C library of `root` if needed."""
    files = {f"usr/local/bin/{program}": path for program, path in programs.items()}
    if not all(is_static_binary(path) for path in programs.values()):
        for library in _C_LIBRARY_FILES:
            files[library] = resolve_rootfs_file(root, library)
    return ImageSpec(
        name=f"{paths.IMAGE_REPOSITORY}/{name}:{tag}",
        files=files,
        directories={"tmp": 0o1777},
        executable=frozenset(files),
        entry_point=(f"/usr/local/bin/{name}",),
    )


def define_kube_proxy_image(tag: str, program: Path, root: Path) -> ImageSpec:
    """Define kube-proxy's image, with the iptables and conntrack of `root`. Before 1.32, it runs conntrack."""
    image = define_program_image("kube-proxy", tag, {"kube-proxy": program}, root)
    tools = [_XTABLES_PROGRAM, "/usr/sbin/conntrack"]
    for extension in sorted((root / _XTABLES_EXTENSIONS_DIR).iterdir()):
        tools.append(f"/{_XTABLES_EXTENSIONS_DIR}/{extension.name}")
    files = dict(image.files)
    for path in (*tools, *find_shared_libraries(root, tools)):
        files[path.lstrip("/")] = resolve_rootfs_file(root, path)
    links = {f"usr/sbin/{name}": _XTABLES_PROGRAM for name in _XTABLES_NAMES}
    return replace(image, files=files, links=links, executable=frozenset(files))


def define_pause_image(program: Path) -> ImageSpec:
    return ImageSpec(
        name=f"{paths.IMAGE_REPOSITORY}/pause:{paths.PAUSE_TAG}",
        files={"pause": program},
        executable=frozenset({"pause"}),
        entry_point=("/pause",),
    )


def resolve_rootfs_file(root: Path, path: str) -> Path:
    """Resolve `path` to a regular file, following symlinks within `root`. Raises LabError if it is missing."""
    current = Path(path.lstrip("/"))
    for _ in range(40):
        walked = Path()
        for part in current.parts:
            step = walked / part
            if (root / step).is_symlink():
                target = Path((root / step).readlink())
                rest = current.relative_to(step)
                base = Path(str(target).lstrip("/")) if target.is_absolute() else walked / target
                current = _normalize_path(base / rest)
                break
            walked = step
        else:
            if (root / current).is_file():
                return root / current
            break
    raise LabError(f"{path} is missing in the root filesystem {root}")


def _normalize_path(path: Path) -> Path:
    parts: list[str] = []
    for part in path.parts:
        if part == "..":
            parts = parts[:-1]
        elif part != ".":
            parts.append(part)
    return Path(*parts)


def find_shared_libraries(root: Path, programs: Iterable[str]) -> frozenset[str]:
    """Return the shared libraries of `programs`, as resolved by `ldd` inside `root`."""
    output = run_checked(["chroot", str(root), "ldd", *programs], timeout_s=60)
    fields = (field_text for line in output.splitlines() for field_text in line.split())
    return frozenset(field_text for field_text in fields if field_text.startswith("/") and not field_text.endswith(":"))


def _make_tar_info(name: str, mode: int) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.mode = mode
    return info


def _build_layer(image: ImageSpec) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as layer:
        for name, mode in sorted(image.directories.items()):
            info = _make_tar_info(name, mode)
            info.type = tarfile.DIRTYPE
            layer.addfile(info)
        for name, target in sorted(image.links.items()):
            info = _make_tar_info(name, 0o777)
            info.type, info.linkname = tarfile.SYMTYPE, target
            layer.addfile(info)
        for name, path in sorted(image.files.items()):
            mode = 0o755 if name in image.executable else 0o644
            _add_file(layer, name, mode, path.read_bytes())
    return buffer.getvalue()


def _add_file(archive: tarfile.TarFile, name: str, mode: int, content: bytes) -> None:
    info = _make_tar_info(name, mode)
    info.size = len(content)
    archive.addfile(info, io.BytesIO(content))


def _build_image_config(image: ImageSpec, layer_digest: str) -> bytes:
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "Entrypoint": list(image.entry_point) or None,
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer_digest}"]},
        "history": [{"created_by": "stressor lab"}],
    }
    return json.dumps(config, sort_keys=True).encode()


def write_image(image: ImageSpec, target: Path) -> None:
    """Write `image` atomically as a docker-archive."""
    layer = _build_layer(image)
    layer_digest = hashlib.sha256(layer).hexdigest()
    config = _build_image_config(image, layer_digest)
    config_name = f"{hashlib.sha256(config).hexdigest()}.json"
    layer_name = f"{layer_digest}/layer.tar"
    manifest = [{"Config": config_name, "RepoTags": [image.name], "Layers": [layer_name]}]
    partial = target.with_name(f".{target.name}.part")
    with suppress(FileNotFoundError):
        partial.unlink()
    with tarfile.open(partial, "w", format=tarfile.USTAR_FORMAT) as archive:
        _add_file(archive, config_name, 0o644, config)
        _add_file(archive, layer_name, 0o644, layer)
        _add_file(archive, "manifest.json", 0o644, json.dumps(manifest).encode())
    partial.rename(target)


_PT_INTERP = 3
_ELF_MAGIC = b"\x7fELF\x02\x01"


def is_elf_binary(path: Path) -> bool:
    """Return whether `path` is a 64-bit little-endian ELF binary."""
    with path.open("rb") as handle:
        return handle.read(len(_ELF_MAGIC)) == _ELF_MAGIC


def is_static_binary(path: Path) -> bool:
    """Return whether `path` is a 64-bit little-endian ELF binary without an interpreter segment."""
    with path.open("rb") as handle:
        head = handle.read(64)
        if len(head) < 64 or not head.startswith(_ELF_MAGIC):
            return False
        (offset,) = struct.unpack_from("<Q", head, 32)
        size, count = struct.unpack_from("<HH", head, 54)
        handle.seek(offset)
        table = handle.read(size * count)
    kinds = (struct.unpack_from("<I", table, i * size)[0] for i in range(count))
    return _PT_INTERP not in kinds
