"""The live screen, without I/O: `state` follows a journal and `render` lays it out."""
