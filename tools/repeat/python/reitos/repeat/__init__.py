"""`reitos repeat`: records what each cell reads and writes, and reuses cells whose inputs are unchanged.

An input is a key, such as "var:model" or "file:data.csv", with a token that identifies its content. The
token of something absent is "". docs/internals/formats.md describes the keys and the cache.

The planner (notebook_state, output_files, planner, report) needs only the standard library, so an
unchanged notebook starts no kernel. The other modules run in the kernel, driven by session.py.

A *group* is a set of variables that share mutable objects. If a cell changes a group, its record holds the
whole new group, so its inputs are all old members but those that it replaces without reading. If it leaves the
group as it was, its inputs are only the variables that it reads (identities.py).

A clean run would find what a shorter run has left behind, and a library may then choose another name or empty
its folder. So a longer loop continues only if its first part has claimed no path, and all of the cell's lookups
have their recorded results.
"""
