"""`python first_output.py COMMAND ...`: run stressor on a fake terminal and exit at its first output.

Prints the CPU seconds used until then, and the loaded modules.
"""

import io
import os
import sys
import time

from stressor.main import main


class Terminal(io.RawIOBase):
    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return True

    def write(self, data: object) -> int:
        if data:
            os.write(1, " ".join((str(time.process_time()), *sys.modules)).encode())
            os._exit(0)
        return 0


if __name__ == "__main__":
    sys.stdout = sys.stderr = io.TextIOWrapper(Terminal(), "utf-8", write_through=True)
    main()
