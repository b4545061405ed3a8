"""The lab's slow disk behaves like a real file system where etcd depends on it."""

import pytest

from tests.support.faulty_disks import slow_disk

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.ci]


def test_unlinked_open_file_leaves_its_directory_empty(tmp_path):
    with slow_disk(tmp_path / "disk"):
        directory = tmp_path / "disk" / "wal"
        directory.mkdir()
        with (directory / ".touch").open("w"):
            (directory / ".touch").unlink()
            assert list(directory.iterdir()) == []
            directory.rmdir()
        assert not directory.exists()


def test_directory_with_a_file_is_not_removed(tmp_path):
    with slow_disk(tmp_path / "disk"):
        file = tmp_path / "disk" / "wal" / "0.wal"
        file.parent.mkdir()
        file.write_text("entries")
        with pytest.raises(OSError, match="not empty"):
            file.parent.rmdir()
        assert file.read_text() == "entries"
