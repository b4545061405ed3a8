"""`stressor drill`: tests every abort route with a harmless canary process."""
