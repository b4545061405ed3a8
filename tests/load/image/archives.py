"""Tiny imitations of the load image as a docker-archive."""

import gzip
import io
import json
import tarfile

from tests.load.image.fake_node import IMAGE


def build_elf_header(architecture):
    return b"\x7fELF\x02\x01".ljust(18, b"\0") + {"amd64": 62, "arm64": 183}[architecture].to_bytes(2, "little")


def pack_tar(files):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def write_image_file(path, architecture="amd64", *, name=IMAGE, layers=None, missing_layers=()):
    programs = dict.fromkeys(("usr/bin/fio", "./usr/bin/stress-ng"), build_elf_header(architecture))
    entries = {f"{number}.tar": layer for number, layer in enumerate(layers or [pack_tar(programs)])}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": [*entries, *missing_layers]}]
    entries |= {"config.json": b"{}", "manifest.json": json.dumps(manifest).encode()}
    path.write_bytes(gzip.compress(pack_tar(entries), mtime=0))
    return path
