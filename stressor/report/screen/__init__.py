"""The live screen as values: `board` follows a journal, `frame` lays out what it knows."""
