"""Records of etcd's members, by subject.

None always means unknown, never "no" (I4): an unreachable host has a `MemberFacts` full of None and a `problem`.
Samples of a counter are all kept, because the rules use their difference.
"""
