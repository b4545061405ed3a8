"""Image files: what is accepted, and what is refused before a node gets it."""

import gzip
from dataclasses import replace

import pytest

from stressor.base.errors import ConfigError
from stressor.load.image import archive
from stressor.load.image.archive import ArchiveError, get_checksum_path, read_archive, verify_image_file
from stressor.load.image.build import export_checked_image, require_new_file, save_archive
from stressor.load.image.model import ImageError
from stressor.load.image.parse import parse_runtime_state
from tests.load.image.archives import build_elf_header, pack_tar, write_image_file
from tests.load.image.fake_node import IMAGE


def test_saved_file_is_accepted_and_never_overwritten(tmp_path):
    built, path = read_archive(write_image_file(tmp_path / "built.gz", "arm64")), tmp_path / "load.tar.gz"
    assert built.image_bytes == len(gzip.decompress(built.path.read_bytes()))
    require_new_file(path)
    save_archive(built, path)
    assert verify_image_file(path, IMAGE) == replace(built, path=path)
    assert built.architectures == {"fio": "arm64", "stress-ng": "arm64"}
    with pytest.raises(ConfigError, match="not overwritten"):
        require_new_file(path)


def test_no_truncated_or_changed_file_is_accepted(tmp_path):
    path = write_image_file(tmp_path / "load.tar.gz")
    content = path.read_bytes()
    flipped = [content[:at] + bytes([content[at] ^ 0xFF]) + content[at + 1 :] for at in range(10, len(content), 7)]
    for damaged in (*(content[:size] for size in range(0, len(content), 7)), content[:-1], *flipped):
        path.write_bytes(damaged)
        with pytest.raises(ArchiveError):
            verify_image_file(path, IMAGE)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"name": "localhost/stressor-load:older"}, "holds localhost/stressor-load:older"),
        ({"layers": [pack_tar({"usr/bin/nginx": build_elf_header("amd64")})]}, "none of the programs"),
        ({"missing_layers": ["lost.tar"]}, "complete image"),
    ],
)
def test_foreign_archive_is_refused(tmp_path, changes, problem):
    with pytest.raises(ArchiveError, match=problem):
        verify_image_file(write_image_file(tmp_path / "load.tar.gz", **changes), IMAGE)


def test_checksum_beside_the_file_must_match(tmp_path):
    path = write_image_file(tmp_path / "load.tar.gz")
    get_checksum_path(path).write_text(f"{'0' * 64}  load.tar.gz\n")
    with pytest.raises(ArchiveError, match="SHA-256"):
        verify_image_file(path, IMAGE)


def test_programs_decide_the_architecture_and_the_last_layer_counts():
    class MislabellingBuilder:
        def export_image(self, _image, folder):
            layers = [pack_tar({"usr/bin/fio": build_elf_header(name)}) for name in ("arm64", "amd64")]
            return read_archive(write_image_file(folder / "image.gz", layers=[layers[0], gzip.compress(layers[1])]))

    with pytest.raises(ImageError, match="labelled arm64, but its fio can run only on amd64"):
        export_checked_image(MislabellingBuilder(), IMAGE, "arm64").__enter__()


@pytest.mark.parametrize(
    ("facts", "is_other"),
    [
        ("platforms=linux/amd64", True),
        ("platforms=linux/arm64\nstart_error=exec /bin/sh: exec format error", True),
        ("platforms=linux/amd64,linux/arm64/v8,unknown/unknown", False),
        ("start_error=a deprecation warning", False),
    ],
)
def test_node_is_compared_with_the_label_and_with_the_kernels_answer(facts, is_other):
    state = parse_runtime_state(f"stressor-facts image\nmachine=aarch64\nid=sha256:1\n{facts}\nend image\n")
    assert state.has_other_architecture is is_other


@pytest.mark.parametrize("is_layer", [False, True])
@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"x" * 2**17: b""}, "bytes in one tar header"),
        ({"big": bytes(2**21)}, "bytes when unpacked"),
        (dict.fromkeys("abcdef", b""), "6 entries, and the limit is 5"),
    ],
)
def test_archive_or_layer_above_a_limit_is_refused(tmp_path, monkeypatch, files, problem, is_layer):
    monkeypatch.setattr(archive, "MAX_IMAGE_BYTES", 2**20)
    monkeypatch.setattr(archive, "MAX_ENTRIES", 5)
    (path := tmp_path / "load.tar.gz").write_bytes(gzip.compress(pack_tar(files)))
    if is_layer:
        write_image_file(path, layers=[path.read_bytes()])
    with pytest.raises(ArchiveError, match=problem):
        read_archive(path)
