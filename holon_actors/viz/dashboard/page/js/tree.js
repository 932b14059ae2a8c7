// The table of actors. Only the rows in view exist as elements, so any number of actors will do.

import { arranged, isOwn } from "./actors.js";
import { fill, find, h } from "./dom.js";
import { count, duration, plural, rate } from "./format.js";

const ROW = 30; // pixels, as in actors.css
const SPARE = 8; // rows above and below the view
const OPEN_CHILDREN_MAX = 200; // more are shown once somebody opens their parent
const COLUMNS = ["Actor", "Messages", "Unread", "Handling", "Handled", "Restarts"];

export class Tree {
  constructor(container, actors, onSelect) {
    this.actors = actors;
    this.onSelect = onSelect;
    this.order = "tree";
    this.filter = "";
    this.selected = ""; // the path
    this.toggled = new Map(); // by path, what the user has opened or closed
    this.rows = [];
    this.shape = -1;
    const heads = COLUMNS.map((name) => h("span", { role: "columnheader" }, name));
    this.body = h("div", { role: "rowgroup", class: "rows" });
    this.empty = h("p", { class: "quiet empty", hidden: true }, "No actor matches the filter.");
    this.element = h(
      "div",
      {
        role: "treegrid",
        "aria-label": "Actors",
        tabindex: "0",
        class: "tree",
        onkeydown: (event) => this.press(event),
        onscroll: () => this.paint(),
      },
      h(
        "div",
        { role: "rowgroup", class: "heads" },
        h("div", { role: "row", class: "row" }, heads),
      ),
      this.body,
    );
    this.body.addEventListener("click", (event) => this.click(event));
    container.append(this.element, this.empty);
    new ResizeObserver(() => this.paint()).observe(this.element);
  }

  arrange(order, filter) {
    Object.assign(this, { order, filter, shape: -1 });
    this.element.scrollTop = 0;
    this.update();
  }

  // To be called after each change of the actors.
  update() {
    if (this.order !== "tree" || this.shape !== this.actors.shape) {
      const isOpen = (row) => this.isOpen(row);
      this.rows = arranged(this.actors, this.order, this.filter, isOpen, find("own").checked);
      this.shape = this.actors.shape;
    }
    this.paint();
  }

  isOpen(row) {
    const usual = row.level < 4 && row.name !== "system" && row.children.size <= OPEN_CHILDREN_MAX;
    return this.toggled.get(row.path) ?? (usual || row.path === "/user");
  }

  toggle(row, open) {
    if (!row.children.size) return;
    this.toggled.set(row.path, open);
    this.shape = -1;
    this.update();
  }

  select(row, { reveal = false, clicked = false } = {}) {
    this.selected = row.path;
    if (reveal && this.order === "tree" && !this.filter) {
      find("own").checked ||= isOwn(row);
      for (let each = row.parent; each; each = each.parent) this.toggled.set(each.path, true);
      this.shape = -1;
      this.update();
    }
    this.show(this.rows.indexOf(row));
    this.onSelect(row, clicked);
  }

  show(index) {
    if (index < 0) return this.paint();
    const top = index * ROW;
    const view = this.element;
    const height = view.clientHeight - ROW; // without the heads
    if (top < view.scrollTop) view.scrollTop = top;
    else if (top + ROW > view.scrollTop + height) view.scrollTop = top + ROW - height;
    this.paint();
  }

  click(event) {
    const element = event.target.closest("[data-number]");
    const row = element && this.actors.rows.get(Number(element.dataset.number));
    if (!row) return;
    if (event.target.closest(".caret")) this.toggle(row, !this.isOpen(row));
    else this.select(row, { clicked: true });
  }

  press(event) {
    if (event.target !== this.element || event.ctrlKey || event.metaKey || event.altKey) return;
    const at = this.rows.findIndex((row) => row.path === this.selected);
    const selected = this.rows[at];
    const page = Math.max(1, Math.floor(this.element.clientHeight / ROW) - 2);
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page };
    const last = this.rows.length - 1;
    const inTree = this.order === "tree" && !this.filter;
    if (event.key in steps) this.go(Math.min(Math.max(at + steps[event.key], 0), last));
    else if (event.key === "Home") this.go(0);
    else if (event.key === "End") this.go(last);
    else if (event.key === "ArrowRight" && at >= 0 && inTree) {
      if (this.isOpen(selected)) this.go(Math.min(at + 1, last));
      else this.toggle(selected, true);
    } else if (event.key === "ArrowLeft" && at >= 0 && inTree) {
      const { children, parent } = selected;
      if (children.size && this.isOpen(selected)) this.toggle(selected, false);
      else if (parent) this.select(parent);
    } else return;
    event.preventDefault();
  }

  go(index) {
    if (this.rows[index]) this.select(this.rows[index]);
  }

  // Makes the elements of the rows in view.
  paint() {
    const { scrollTop, clientHeight } = this.element;
    const first = Math.max(0, Math.floor(scrollTop / ROW) - SPARE);
    const last = Math.min(this.rows.length, Math.ceil((scrollTop + clientHeight) / ROW) + SPARE);
    const now = this.actors.now;
    const flat = this.order !== "tree" || this.filter !== "";
    const shown = this.rows.slice(first, last).map((row, index) => {
      return this.element_of(row, first + index, now, flat);
    });
    this.body.style.setProperty("height", `${this.rows.length * ROW}px`);
    fill(this.body, shown);
    this.element.setAttribute("aria-rowcount", this.rows.length + 1);
    const active = shown.find((each) => each.getAttribute("aria-selected") === "true");
    if (active) this.element.setAttribute("aria-activedescendant", active.id);
    else this.element.removeAttribute("aria-activedescendant");
    this.element.classList.toggle("flat", flat);
    this.empty.hidden = this.rows.length > 0 || !this.actors.rows.size;
  }

  element_of(row, index, now, flat) {
    const open = this.isOpen(row);
    const parent = row.children.size > 0 && !flat;
    const age = row.since === null ? 0 : now - row.since;
    const cells = [
      this.name_of(row, parent, open, flat),
      number(row.rate ? rate(row.rate) : "", "rate"),
      unread_of(row, now),
      h(
        "span",
        { role: "gridcell", class: `handling ${age > 5 ? "bad" : age > 1 ? "warn" : ""}` },
        row.handling ? `${row.handling} ${duration(age)}` : "",
      ),
      number(row.handled ? count(row.handled) : "", "handled"),
      number(row.restarts ? count(row.restarts) : "", row.restarts ? "restarts warn" : "restarts"),
    ];
    const attributes = {
      role: "row",
      id: `actor-${row.number}`,
      class: "row",
      "data-number": row.number,
      "aria-rowindex": index + 2,
      "aria-level": flat ? 1 : row.level,
      "aria-selected": String(row.path === this.selected),
      "aria-expanded": parent ? String(open) : null,
      style: { top: `${index * ROW}px` },
    };
    return h("div", attributes, cells);
  }

  name_of(row, parent, open, flat) {
    const caret = h(
      "span",
      { class: "caret", "aria-hidden": "true" },
      parent ? (open ? "▾" : "▸") : "",
    );
    const inside = parent && !open ? h("span", { class: "count" }, count(row.children.size)) : null;
    const state = row.state === "running" ? null : h("span", { class: "tag bad" }, row.state);
    const host = row.node ? ` on ${row.node}` : "";
    const indent = flat ? 0 : (row.level - 1) * 18;
    return h(
      "span",
      {
        role: "gridcell",
        class: "name",
        title: `${row.path}\n${row.kind}${host}`,
        style: { "padding-left": `${indent}px` },
      },
      caret,
      h("span", { class: "text" }, shortened(flat ? row.path : row.name)),
      inside,
      state,
      row.parent ? h("span", { class: "kind" }, row.label + host) : null,
    );
  }
}

function number(text, kind) {
  return h("span", { role: "gridcell", class: `number ${kind}` }, text);
}

function unread_of(row, now) {
  if (!row.unread) return number("", "unread");
  const waiting = row.oldest === null ? 0 : now - row.oldest;
  const title = `${plural(row.unread, "unread message")}, the oldest waiting for ${duration(waiting)}`;
  // Ten times as many messages make the bar a fifth longer.
  const width = Math.min(100, 20 * (1 + Math.log10(row.unread)));
  const level = waiting > 5 ? "bad" : waiting > 1 ? "warn" : "";
  const bar = h("span", { class: `bar ${level}`, style: { width: `${width}%` } });
  return h(
    "span",
    { role: "gridcell", class: "number unread", title },
    bar,
    h("b", {}, count(row.unread)),
  );
}

// Actors without a given name have one with a long number, whose end tells them apart.
function shortened(name) {
  return name.replace(/~\d{5,}(\d{4})(?=\/|$)/g, "~…$1");
}
