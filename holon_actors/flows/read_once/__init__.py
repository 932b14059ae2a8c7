"""Gives an input that can be read only once to several readers, each from its start.

A *reader* is an attempt, a branch, a predicate or a `tap`. An *input* here is an iterator, a file
or an upload, which a reader would use up for the next one. A *stand-in* is what a reader gets in
place of an input. Read the modules in this order:

- `readers` is what the combinators call. For each input it has one of `sources`.
- `search` finds the inputs in a value. It asks `hints` what it can skip, and `holders` which
  ordinary objects it may enter.
- `stand_ins` is the base of `iterators`, which replays items from a buffer (measured by `sizes`),
  and of `files`, which gives each reader a position of its own.
- `containers` puts stand-ins into the containers around the inputs.

For example, `flows.retry(f)` gets `{"rows": generator}`. `readers_of` finds the generator, and
makes a source for it, with a buffer. Before each attempt, `Readers.next` puts a new stand-in under
"rows", which first replays the buffered items and then reads on. `Readers.finish` cleans up.
"""
