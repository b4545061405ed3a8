"""Frozen records shared by all packages, by subject, without behaviour or I/O.

Times are in seconds. `at_s` is the time since the run's anchor on CLOCK_BOOTTIME, which keeps counting during suspend.
The only wall-clock anchor is in the journal header. None means unknown and is never converted to zero (I4).
"""
