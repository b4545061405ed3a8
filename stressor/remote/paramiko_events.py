"""An event replaces the pipe behind paramiko's `Channel.fileno`. Both buffers of a channel share that pipe without a
lock (paramiko 5.1, OrPipe), so a wake-up, and with it an acknowledgement, could be lost. The pipe also costs two
descriptors, and closing it can race with a write to a reused descriptor number."""

import threading


class DataReadyEvent(threading.Event):
    """Set when either buffer receives data. Only the reader resets it, before it reads."""

    def clear(self) -> None:
        """Do nothing: an emptied buffer must not undo the other buffer's notification."""

    def reset(self) -> None:
        super().clear()
