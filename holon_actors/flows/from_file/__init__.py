"""Imports Python files from any directory as modules, such as the files passed to `load_flow`.

- `naming` gives each file the name that it would have as a part of the user's own program.
- `source_roots` finds directories such as `src`, which are not part of a name.
- `neighbours` resolves the imports in a file: modules in the same directory come first, as in a
  script.
- `finder` lets Python import these modules by name. Importing this package installs it.
- `aliases` resolves other names of these modules, which are not kept in `sys.modules`.

Loading does not modify `sys.path`. A sibling module is not registered in `sys.modules` under its
plain name, because other code might use that name for a different module.
"""

from holon_actors.flows.from_file.aliases import AliasFinder
from holon_actors.flows.from_file.finder import PlaceFinder
from holon_actors.flows.from_file.naming import append_root, name_module, root_of

__all__ = ["append_root", "name_module", "root_of"]

PlaceFinder.install()
AliasFinder.install()
