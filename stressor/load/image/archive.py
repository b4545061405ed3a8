"""Read a gzipped docker-archive to its end, and find which image and which processor's programs it holds."""

import gzip
import hashlib
import json
import tarfile
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO, Any

from stressor.access.kube.images import has_image
from stressor.load.image.model import OPTIONAL_TOOL, TOOLS

ELF_HEADER_BYTES = 20
_ARCHITECTURES_BY_MACHINE = {3: "386", 21: "ppc64le", 22: "s390x", 40: "arm", 62: "amd64", 183: "arm64", 243: "riscv64"}
"""By `e_machine` in the ELF header (elf.h)."""
MAX_IMAGE_BYTES = 4 * 2**30
"""Uncompressed, for the archive and for each layer."""
MAX_ENTRIES = 100_000
MAX_HEADER_BYTES = 2**16
"""For an entry's long name or extended attributes, which tarfile reads into memory."""
_HEADER_TYPES = (tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK, b"x", b"X", b"g")
_MAX_MANIFEST_BYTES = 2**20
_CHUNK_BYTES = 2**20


class ArchiveError(Exception):
    """The file is not a complete archive of one load image."""


class _LimitedTarInfo(tarfile.TarInfo):
    def _proc_member(self, archive: tarfile.TarFile) -> Any:
        """tarfile's hook for subclasses. It runs before the content of each entry is read."""
        _require_within_limit("bytes when unpacked", self.offset + self.size, MAX_IMAGE_BYTES)
        _require_within_limit("entries", len(archive.members) + 1, MAX_ENTRIES)  # type: ignore[attr-defined]
        if self.type in _HEADER_TYPES:
            _require_within_limit("bytes in one tar header", self.size, MAX_HEADER_BYTES)
        return super()._proc_member(archive)  # type: ignore[misc]


def _require_within_limit(unit: str, count: int, limit: int) -> None:
    if count > limit:
        raise ArchiveError(f"it has at least {count:,} {unit}, and the limit is {limit:,}")


@dataclass(frozen=True, slots=True)
class ImageArchive:
    """A gzipped docker-archive, the format that every runtime imports. `image_bytes` is its uncompressed size.

    `architectures` has that of each load tool that it holds.
    """

    path: Path
    image_bytes: int
    names: tuple[str, ...]
    architectures: Mapping[str, str]

    def describe_wrong_architecture(self, wanted: str) -> str:
        """Return which tools cannot run on `wanted`, or an empty string."""
        wrong = {tool: found for tool, found in self.architectures.items() if found != wanted}
        return f"its {', '.join(wrong)} can run only on {' or '.join(sorted(set(wrong.values())))}" if wrong else ""


def parse_elf_architecture(header: bytes) -> str | None:
    """Return None for a file that is no ELF program, such as a script."""
    if len(header) < ELF_HEADER_BYTES or not header.startswith(b"\x7fELF"):
        return None
    machine = int.from_bytes(header[18:20], "big" if header[5] == 2 else "little")
    return _ARCHITECTURES_BY_MACHINE.get(machine, f"ELF machine {machine}")


def read_archive(path: Path) -> ImageArchive:
    """Raises ArchiveError."""
    try:
        with gzip.open(path) as file:
            manifest, tools_by_entry = _read_entries(file)
            # gzip verifies its checksum only at the end of the file.
            while file.read(_CHUNK_BYTES):
                _require_within_limit("bytes when unpacked", file.tell(), MAX_IMAGE_BYTES)
            image_bytes = file.tell()
    except (EOFError, zlib.error, gzip.BadGzipFile, tarfile.TarError, RecursionError) as error:
        raise ArchiveError(f"it is truncated, damaged, or no gzipped tar archive ({error})") from error
    except OSError as error:
        raise ArchiveError(f"it cannot be read: {error.strerror or error}") from error
    try:
        (image,) = json.loads(manifest)
        names = tuple(map(str, image.get("RepoTags") or ()))
        architectures: dict[str, str] = {}
        for entry in (image["Config"], *image["Layers"]):
            architectures |= tools_by_entry[entry]
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        raise ArchiveError("it is not a docker-archive with exactly one complete image") from error
    return ImageArchive(path, image_bytes, names, architectures)


def _read_entries(file: gzip.GzipFile) -> tuple[bytes, dict[str, dict[str, str]]]:
    """Return manifest.json, and the tools in each other entry."""
    manifest, tools_by_entry = b"", {}
    with tarfile.open(fileobj=file, mode="r|", tarinfo=_LimitedTarInfo) as archive:
        for entry in archive:
            name = entry.name.removeprefix("./")
            content = archive.extractfile(entry) if entry.isfile() else None
            if content is not None and name == "manifest.json":
                manifest = content.read(_MAX_MANIFEST_BYTES)
            else:
                tools_by_entry[name] = {} if content is None else _read_layer_tools(content)
    return manifest, tools_by_entry


def _read_layer_tools(content: IO[bytes]) -> dict[str, str]:
    """Return no tools for an entry that is no layer. Only the manifest, which may come last, says which are."""
    try:
        layer = tarfile.open(fileobj=content, mode="r|*", tarinfo=_LimitedTarInfo)  # noqa: SIM115  closed below
    except tarfile.ReadError:
        return {}
    architectures = {}
    with layer:
        for entry in layer:
            path = PurePosixPath(entry.name)
            is_tool = path.name in (*TOOLS, OPTIONAL_TOOL) and path.parent.name == "bin" and entry.isfile()
            program = layer.extractfile(entry) if is_tool else None
            if program is not None and (architecture := parse_elf_architecture(program.read(ELF_HEADER_BYTES))):
                architectures[path.name] = architecture
    return architectures


def get_checksum_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.sha256")


def compute_checksum(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def verify_image_file(path: Path, image: str) -> ImageArchive:
    """Return a file of `image build --output`, if it is intact and holds `image`. Raises ArchiveError."""
    archive, checksum_path = read_archive(path), get_checksum_path(path)
    try:
        # Tools on Windows write upper case, and may use UTF-16.
        recorded = checksum_path.read_bytes().replace(b"\0", b"").lower() if checksum_path.exists() else None
        if recorded is not None and compute_checksum(path).encode() not in recorded:
            raise ArchiveError(f"its SHA-256 differs from the one in {checksum_path}")
    except OSError as error:
        raise ArchiveError(f"{error.filename} cannot be read: {error.strerror}") from error
    if not archive.architectures:
        raise ArchiveError(f"its image has none of the programs {', '.join(TOOLS)}")
    if not has_image(image, archive.names):
        names = ", ".join(archive.names) or "an image without a name"
        raise ArchiveError(f"it holds {names}, but runs use {image}")
    return archive
