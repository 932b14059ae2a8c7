"""The first layer of a cell: the actor's name and address, its parent and its children."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.address import Address, hash_of_actor
from holon_actors.actors.kernel.ref import ActorRef

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


def reader_of(field: str) -> Any:
    """Return a read-only property for a field. Unlike a method, it makes no Python call."""
    return property(attrgetter(field))


class TreeNode(ActorRef[Any]):
    """An actor's place in the tree of its system."""

    __slots__ = ("__weakref__", "_children", "_name", "_parent", "_uid", "system")

    _parent: Cell | None
    _uid: int
    _name: str | None  # With None, the property `name` generates one.
    _children: dict[str | int, Cell] | None  # By name, or else by uid. The oldest comes first.

    @property
    def uid(self) -> int:
        """The number of the actor in its system."""
        return self._uid

    def renumber(self, uid: int) -> None:
        """Give a new, named actor the uid by which another process has addressed it."""
        self._uid = uid

    @property
    def name(self) -> str:
        """The last segment of the path: the given name, or else the actor's kind and uid."""
        return f"{self._describe_kind()}~{self._uid}" if self._name is None else self._name

    def _describe_kind(self) -> str:
        raise NotImplementedError

    @property
    def path(self) -> str:
        segments: list[str] = []
        node: TreeNode | None = self
        while node is not None:
            segments.append(node.name)
            node = node.parent_cell
        return "/" + "/".join(reversed(segments))

    # The cell's place in the tree of this system. A guest's `path` is its place at home instead.
    local_path = path

    @property
    def address(self) -> Address:
        return Address(self.system.name, self.path, self._uid, self.system.endpoint)

    def __hash__(self) -> int:
        endpoint = self.system.endpoint
        if endpoint is None:  # This saves a call in the usual case.
            return hash(self._uid)
        return hash_of_actor(self._uid, endpoint)

    def __eq__(self, other: object) -> bool:
        # There is one cell for each address, so another cell is another actor.
        return self is other or (not isinstance(other, TreeNode) and super().__eq__(other))

    # --- ancestors ---

    parent_cell: Cell | None = reader_of("_parent")  # A guardian has none.

    def with_ancestors(self) -> Iterator[Cell]:
        """Yield this actor, its parent, and so on up to the guardian."""
        ancestor: Any = self
        while ancestor is not None:
            yield ancestor
            ancestor = ancestor.parent_cell

    def _is_above(self, ref: ActorRef[Any]) -> bool:
        """Return whether a reference is that of a descendant."""
        ancestor = ref.parent_cell if isinstance(ref, TreeNode) else None
        while ancestor is not None and ancestor is not self:
            ancestor = ancestor.parent_cell
        return ancestor is self

    # --- children ---

    @property
    def child_cells(self) -> Collection[Cell]:
        """A view of the children. `_ordered_children` has them in start order."""
        return self._children.values() if self._children else ()

    @property
    def has_children_elsewhere(self) -> bool:
        """True if the instance has children in another process. `child_cells` lacks those."""
        return False

    def _child(self, name: str) -> Cell | None:
        """Return the living child of this name."""
        children = self._children
        if not children:
            return None
        child = children.get(name)
        if child is not None or "~" not in name:
            return child
        # A generated name has the form "class~uid".
        _, _, uid = name.rpartition("~")
        child = children.get(int(uid)) if uid.isdecimal() else None
        if child is not None and child.name == name:
            return child
        return None

    def find_successor(self, child: Cell) -> Cell:
        """Return the child that has taken the name of an ended one, or else `child` itself."""
        return (self._children or {}).get(child._name or child._uid, child)

    def adopt(self, child: Cell) -> None:
        """Add a new actor as the youngest child, and count it among the living."""
        if self._children is None:
            self._children = {}
        self._children[child._uid if child._name is None else child._name] = child
        self.system._live += 1

    def _leave_parent(self) -> None:
        """Undo `adopt`, as this actor has ended."""
        parent = self._parent
        if parent is not None:
            self.system._live -= 1
            if parent._children:
                parent._children.pop(self._uid if self._name is None else self._name, None)
        self.system._forget(self)  # type: ignore[arg-type]

    def free_name(self) -> None:
        """Go on under the uid, so that a new sibling can have the name at once."""
        if self._name is not None and self._parent is not None:
            siblings = self._parent._children
            assert siblings is not None
            siblings[self._uid] = siblings.pop(self._name)
            self._name = None

    def move_to_end(self, is_moved: Callable[[Cell], bool]) -> None:
        """Let some children count as the youngest, in their present order."""
        children = self._children or {}
        for key in [key for key, child in children.items() if is_moved(child)]:
            children[key] = children.pop(key)
