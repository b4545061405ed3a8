"""Alembic environment. It runs in the caller's transaction, so a migration is atomic."""

from alembic import context

from stressor.track.history.db import METADATA, REVISION_TABLE

context.configure(
    connection=context.config.attributes["connection"], target_metadata=METADATA, version_table=REVISION_TABLE
)
context.run_migrations()
