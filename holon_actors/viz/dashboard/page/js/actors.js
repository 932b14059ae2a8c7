// The actors of the system, as the news describe them.

const NONE = new Set(); // the children of actors that have none, as most
// Not holon_actors.actors: applications spawn its routers and supervisors themselves.
const OWN = /^holon_actors\.(runtime|serving|mesh|distributed|durable|integrations)\./;

export class Actors {
  constructor() {
    this.rows = new Map(); // by number
    this.roots = [];
    this.total = 0;
    this.rate = 0; // messages per second, of all actors
    this.processor = 0; // cores that the process keeps busy
    this.cpu = 0; // seconds of processor time, until the last news
    this.unread = 0;
    this.shape = 0; // changes when actors come or go
    this.now = 0; // on the system's clock, at the last news: ages are as of then
    this.moving = []; // whose rate is not zero
  }

  take({ whole, now, total, usage, added, changed, removed }) {
    const passed = whole ? 0 : now - this.now;
    this.processor = passed > 0 ? (usage.cpu_s - this.cpu) / passed : 0;
    this.cpu = usage.cpu_s;
    this.now = now;
    this.total = total;
    if (whole) {
      this.rows.clear();
      this.roots = [];
    }
    removed.forEach((number) => this.remove(number));
    added.forEach((row) => this.add(...row));
    if (whole || removed.length || added.length) this.shape += 1;
    this.change(changed, passed);
  }

  add(number, parentNumber, name, kind) {
    const parent = this.rows.get(parentNumber) ?? null;
    const row = {
      number,
      parent,
      name,
      kind,
      label: kind.slice(kind.lastIndexOf(".") + 1),
      path: `${parent ? parent.path : ""}/${name}`,
      level: parent ? parent.level + 1 : 1,
      children: NONE,
      rate: 0,
      state: "",
      unread: 0,
      handled: null,
      restarts: 0,
      handling: "",
      since: null,
      oldest: null,
      node: null,
    };
    this.rows.set(number, row);
    if (!parent) this.roots.push(row);
    else if (parent.children === NONE) parent.children = new Set([row]);
    else parent.children.add(row);
  }

  remove(number) {
    const row = this.rows.get(number);
    if (!row) return;
    this.rows.delete(number);
    if (row.parent) row.parent.children.delete(row);
    else this.roots = this.roots.filter((root) => root !== row);
  }

  change(changed, passed) {
    for (const row of this.moving) row.rate = 0;
    this.moving = [];
    let handledNow = 0;
    for (const values of changed) {
      const [number, state, unread, handled, restarts, handling, since, oldest, node] = values;
      const row = this.rows.get(number);
      // Of an actor that is new here it is not known when it handled its messages.
      const more = row.handled === null ? 0 : handled - row.handled;
      if (more > 0 && passed > 0) {
        row.rate = more / passed;
        this.moving.push(row);
        handledNow += more;
      }
      row.state = state;
      row.unread = unread;
      row.handled = handled;
      row.restarts = restarts;
      row.handling = handling;
      row.since = since;
      row.oldest = oldest;
      row.node = node ?? null;
    }
    this.rate = passed > 0 ? handledNow / passed : 0;
    this.unread = 0;
    for (const row of this.rows.values()) this.unread += row.unread;
  }

  hasApplicationActors() {
    for (const row of this.rows.values())
      if (row.parent && !row.kind.startsWith("holon_actors.")) return true;
    return false;
  }

  byPath(path) {
    for (const row of this.rows.values()) if (row.path === path) return row;
    return null;
  }
}

const KEYS = {
  rate: (row) => row.rate,
  unread: (row) => row.unread,
  age: (row) => (row.since === null ? -Infinity : -row.since),
  restarts: (row) => row.restarts,
};

// The rows to show, in their order. `order` is "tree" or one of KEYS; a filter gives a flat list.
// Holon's own actors are left out, unless `withOwn` is true or a filter matches them.
export function arranged(actors, order, filter, isOpen, withOwn) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  const isShown = (row) => withOwn || words.length > 0 || !isOwn(row);
  if (order === "tree" && !words.length) return inTree(actors, isOpen, isShown);
  const fits = (row) => {
    const text = `${row.path} ${row.kind}`.toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const found = [...actors.rows.values()].filter((row) => row.parent && fits(row) && isShown(row));
  const key = KEYS[order];
  return key ? found.sort((a, b) => key(b) - key(a) || a.number - b.number) : found;
}

// True for the actors of engines, servers and the like, unless the application has one below them.
export function isOwn(row) {
  if (!row.parent || !row.kind.startsWith("holon_actors.") || row.label === "EntityActor")
    return false;
  if (!row.children.size) return OWN.test(row.kind);
  for (const child of row.children) if (!isOwn(child)) return false;
  return true;
}

function inTree(actors, isOpen, isShown) {
  const found = [];
  const pending = [...actors.roots].reverse();
  while (pending.length) {
    const row = pending.pop();
    found.push(row);
    if (row.children.size && isOpen(row)) pending.push(...[...row.children].filter(isShown).reverse());
  }
  return found;
}
