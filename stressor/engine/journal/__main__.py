"""The journal's writer process. Its argument is the file descriptor to write to."""

import sys

from stressor.engine.journal.writer import serve_writes

if __name__ == "__main__":
    serve_writes(int(sys.argv[1]))
