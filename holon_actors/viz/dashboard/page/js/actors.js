// Keeps the page's copy of a system's table of actors, and sorts and filters it for display.
//
// A *row* describes one actor. The server sends only the changes (see `ActorChanges` in Python).
// Times are in seconds on the system's clock, which cannot be compared with the browser's.

// Most actors have no children, and share this set to save memory.
const NO_CHILDREN = new Set();
// This leaves out holon_actors.actors, whose routers and supervisors applications spawn themselves.
const INTERNAL_CLASS = /^holon_actors\.(runtime|serving|mesh|distributed|durable|integrations)\./;

export class Actors {
  constructor() {
    this.rows = new Map(); // All rows, by the actor's number.
    this.roots = []; // The rows without a parent.
    this.activeRows = []; // The rows whose rate is not zero.
    this.total = 0; // The number of actors. A large system has more actors than rows.
    this.rate = 0; // The messages per second of all rows.
    this.unread = 0; // The unread messages of all rows.
    this.cpuLoad = 0; // The number of cores that the process keeps busy.
    this.cpuSeconds = 0; // The CPU time of the process at `now`.
    this.treeRevision = 0; // It rises whenever rows are added or removed.
    this.now = 0; // The time of the last changes. Ages are measured up to it.
  }

  // Applies the server's changes. If `whole` is true, they replace all rows.
  apply({ whole, now, total, usage, added, changed, removed }) {
    const elapsed = whole ? 0 : now - this.now;
    this.cpuLoad = elapsed > 0 ? (usage.cpu_s - this.cpuSeconds) / elapsed : 0;
    this.cpuSeconds = usage.cpu_s;
    this.now = now;
    this.total = total;
    if (whole) {
      this.rows.clear();
      this.roots = [];
    }
    for (const number of removed) this.remove(number);
    for (const values of added) this.add(...values);
    if (whole || removed.length || added.length) this.treeRevision += 1;
    this.updateRows(changed, elapsed);
  }

  add(number, parentNumber, name, className) {
    const parent = this.rows.get(parentNumber) ?? null;
    const row = {
      number,
      parent,
      name,
      className, // The class with its module.
      label: className.slice(className.lastIndexOf(".") + 1), // The class without its module.
      path: `${parent ? parent.path : ""}/${name}`,
      depth: parent ? parent.depth + 1 : 1,
      children: NO_CHILDREN,
      rate: 0, // The messages per second since the previous changes.
      state: "",
      stateSince: 0, // When the page first saw the actor in this state.
      unread: 0,
      handled: null, // The number of handled messages, or null until the server has sent it.
      restarts: 0,
      handling: "", // The class of the current message, if there is one.
      since: null, // When the handler of the current message started.
      oldest: null, // When the oldest unread message arrived.
      node: null, // The host, if the actor is a remote child.
    };
    this.rows.set(number, row);
    if (!parent) this.roots.push(row);
    else if (parent.children === NO_CHILDREN) parent.children = new Set([row]);
    else parent.children.add(row);
  }

  remove(number) {
    const row = this.rows.get(number);
    if (!row) return;
    this.rows.delete(number);
    if (row.parent) row.parent.children.delete(row);
    else this.roots = this.roots.filter((root) => root !== row);
  }

  updateRows(changed, elapsed) {
    for (const row of this.activeRows) row.rate = 0;
    this.activeRows = [];
    let handledByAll = 0;
    for (const values of changed) {
      const [number, state, unread, handled, restarts, handling, since, oldest, node] = values;
      const row = this.rows.get(number);
      // A new row gets no rate, because its actor may have handled those messages long ago.
      const newlyHandled = row.handled === null ? 0 : handled - row.handled;
      if (newlyHandled > 0 && elapsed > 0) {
        row.rate = newlyHandled / elapsed;
        this.activeRows.push(row);
        handledByAll += newlyHandled;
      }
      if (state !== row.state) row.stateSince = this.now;
      row.state = state;
      row.unread = unread;
      row.handled = handled;
      row.restarts = restarts;
      row.handling = handling;
      row.since = since;
      row.oldest = oldest;
      row.node = node ?? null;
    }
    this.rate = elapsed > 0 ? handledByAll / elapsed : 0;
    this.unread = 0;
    for (const row of this.rows.values()) this.unread += row.unread;
  }

  hasApplicationActors() {
    for (const row of this.rows.values()) {
      if (row.parent && !hasHolonClass(row)) return true;
    }
    return false;
  }

  byPath(path) {
    for (const row of this.rows.values()) {
      if (row.path === path) return row;
    }
    return null;
  }
}

// Returns for how many seconds the actor has been handling its current message.
export function handlingAge(row, now) {
  return row.since === null ? 0 : now - row.since;
}

// Returns for how many seconds the actor's oldest unread message has been waiting.
export function unreadAge(row, now) {
  return row.oldest === null ? 0 : now - row.oldest;
}

// The row with the largest key comes first.
const SORT_KEYS = {
  rate: (row) => row.rate,
  unread: (row) => row.unread,
  age: (row) => (row.since === null ? -Infinity : -row.since),
  restarts: (row) => row.restarts,
};

// Returns the rows to show. `order` is "tree" or one of SORT_KEYS. A filter gives a flat list.
// Internal actors are left out, unless `withInternal` is true, a filter matches them, or the
// application has no actors of its own.
export function rowsToShow(actors, { order, filter, isExpanded, withInternal }) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const showsAll = withInternal || words.length > 0 || hasOnlyInternal(actors);
  const isShown = (row) => showsAll || !isInternal(row);
  if (order === "tree" && !words.length) return depthFirst(actors, isExpanded, isShown);
  const matches = (row) => {
    const text = `${row.path} ${row.className}`.toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const rows = [...actors.rows.values()].filter(
    (row) => row.parent && matches(row) && isShown(row),
  );
  const key = SORT_KEYS[order];
  if (key) rows.sort((a, b) => key(b) - key(a) || a.number - b.number);
  return rows;
}

export function hasHolonClass(row) {
  return row.className.startsWith("holon_actors.");
}

function hasOnlyInternal(actors) {
  for (const row of actors.rows.values()) {
    if (row.parent?.path === "/user" && !isInternal(row)) return false;
  }
  return true;
}

// True for the actors of engines, servers and the like, unless the application has one below them.
export function isInternal(row) {
  if (!row.parent || !hasHolonClass(row)) return false;
  if (!row.children.size) return INTERNAL_CLASS.test(row.className);
  for (const child of row.children) {
    if (!isInternal(child)) return false;
  }
  return true;
}

function depthFirst(actors, isExpanded, isShown) {
  const rows = [];
  const stack = [...actors.roots].reverse();
  while (stack.length) {
    const row = stack.pop();
    rows.push(row);
    if (row.children.size && isExpanded(row)) {
      const children = [...row.children].filter(isShown);
      stack.push(...children.reverse());
    }
  }
  return rows;
}
