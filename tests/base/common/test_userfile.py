"""Limits on size, read time, depth and alias expansion."""

import io
import os
import threading

import pytest

from stressor.base.common import parse_limits, userfile
from stressor.base.errors import ConfigError


def nest_aliases(levels):
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, levels)]
    return "\n".join(lines) + "\n"


def test_file_at_the_limit_is_read_and_one_byte_more_is_refused(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"12345")
    assert userfile.read_bytes(path, 5) == b"12345"
    with pytest.raises(OSError, match="is larger than 4 bytes"):
        userfile.read_bytes(path, 4)
    assert userfile.read_stream(io.BytesIO(b"12345"), 5) == b"12345"
    with pytest.raises(OSError, match="is larger than 4 bytes"):
        userfile.read_stream(io.BytesIO(b"12345"), 4)


def test_endless_device_is_refused_and_null_device_is_empty():
    with pytest.raises(ConfigError, match="/dev/zero:1: is larger than 16 MiB"):
        userfile.load_text("/dev/zero")
    assert userfile.load_text(os.devnull) == ""


def test_named_pipe_without_writer_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(userfile, "WRITER_TIMEOUT_S", 0.0)
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(ConfigError, match="named pipe that no process writes to"):
        userfile.load_text(tmp_path / "pipe")


@pytest.mark.parametrize("content", [b"", b"a: 1\n" * 100_000], ids=["empty", "large"])
def test_named_pipe_with_writer_is_read(tmp_path, content):
    os.mkfifo(tmp_path / "pipe")
    writer = threading.Thread(target=(tmp_path / "pipe").write_bytes, args=(content,))
    writer.start()
    assert userfile.read_bytes(tmp_path / "pipe") == content
    writer.join()


def test_pipe_that_never_ends_times_out():
    reader, writer = os.pipe()
    with open(reader), open(writer), pytest.raises(OSError, match=r"did not end within 0\.01 s"):
        userfile.read_bytes(f"/dev/fd/{reader}", timeout_s=0.01)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_byte_order_mark_is_dropped(encoding):
    assert userfile.decode_text("größe: 1".encode(encoding)) == "größe: 1"


@pytest.mark.parametrize(
    ("content", "place"),
    [
        ("a: 1\r\n\r\n# später\r\n".encode("cp1252"), ":3: the byte 0xE4 in column 5 "),
        ("a: 1\rü".encode("cp1252"), ":2: the byte 0xFC in column 1 "),
        ("größe: ".encode("utf-8-sig") + b"\x96", ":1: the byte 0x96 in column 8 "),
        ("\ufeffa: 1".encode("utf-16-le"), ":1: the byte 0xFF in column 1 "),
    ],
)
def test_other_encoding_is_refused_with_line_and_column(tmp_path, content, place):
    (tmp_path / "file").write_bytes(content)
    with pytest.raises(ConfigError, match=place):
        userfile.load_text(tmp_path / "file")


def test_aliases_count_as_their_expansion():
    size = parse_limits.check_yaml("f", "a: &a {k: [xx, yy]}\nb: {<<: *a}\nc: !vault secret\n")
    assert size == parse_limits.YamlSize(nodes=17, characters=21, depth=4)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (nest_aliases(10), "f:6: has 567,907 values up to here.*limit is 500,000"),
        ("a: &a " + "x" * 2**16 + "\nb: [" + "*a," * 256 + "]", "f:2: is larger than 16 MiB with"),
        ("[" * 101 + "]" * 101, "f:1: nested too deeply.*100 levels"),
        (f"a: &a {'[' * 60}{']' * 60}\nb: {'[' * 60}*a{']' * 60}", "f:2: nested too deeply"),
        ("a: &a [*a]", "inside its own anchor"),
        ("%UNKNOWN directive\n---\n" + nest_aliases(10), "limit is 500,000"),
    ],
    ids=["nodes", "characters", "depth", "depth-by-alias", "cycle", "rejected-by-libyaml"],
)
def test_yaml_over_a_limit_is_refused(text, message):
    with pytest.raises(ConfigError, match=message):
        parse_limits.check_yaml("f", text)


def test_depth_limit_is_the_same_for_yaml_and_json():
    deepest = "[" * 100 + "]" * 100
    assert parse_limits.check_yaml("f", deepest).depth == 100
    assert parse_limits.parse_json(deepest)
    for depth in (101, 1_000_000):
        with pytest.raises(ValueError, match="limit is 100 levels"):
            parse_limits.parse_json("[" * depth + "]" * depth)
