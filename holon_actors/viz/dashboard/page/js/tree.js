// Shows the actors as a tree, or as a flat list while they are sorted or filtered.
//
// A *row* describes one actor (see actors.js). Only the rows in view exist as elements, so that
// the page stays fast with any number of actors.

import { handlingAge, isInternal, rowsToShow, unreadAge } from "./actors.js";
import { fill, find, h } from "./dom.js";
import { count, duration, plural, rate } from "./format.js";

const ROW_HEIGHT_PX = 30; // It must equal the height of a row in actors.css.
const INDENT_PX = 18;
const OVERSCAN_ROWS = 8; // So many rows above and below the view also get elements.
// A deeper row, or one with more children, is collapsed until the user expands it.
const EXPANDED_DEPTH_MAX = 3;
const EXPANDED_CHILDREN_MAX = 200;
// A message changes its color when it has been handled, or has waited, for longer than these times.
const WARN_AGE_S = 1;
const BAD_AGE_S = 5;
// The bar of unread messages is logarithmic. Ten times as many messages add this much to its width.
const BAR_STEP_PERCENT = 20;
const COLUMNS = ["Actor", "Messages", "Unread", "Handling", "Handled", "Restarts"];

export class Tree {
  constructor(container, actors, onSelect) {
    this.actors = actors;
    this.onSelect = onSelect; // It is called with the row, and with whether it was clicked.
    this.order = "tree"; // The value of the drop-down list of sort orders.
    this.filter = ""; // The text in the filter field.
    this.selectedPath = ""; // The path of the selected actor.
    this.toggled = new Map(); // By path, whether the user has expanded or collapsed a row.
    this.rows = []; // The rows to show, including those that are scrolled out of view.
    this.treeRevision = null; // The revision of the actors that `rows` was computed from.
    const heads = COLUMNS.map((name) => h("span", { role: "columnheader" }, name));
    this.body = h("div", { role: "rowgroup", class: "rows" });
    this.emptyNote = h("p", { class: "quiet empty", hidden: true }, "No actor matches the filter.");
    this.element = h(
      "div",
      {
        role: "treegrid",
        "aria-label": "Actors",
        tabindex: "0",
        class: "tree",
        onkeydown: (event) => this.onKeyDown(event),
        onscroll: () => this.render(),
      },
      h(
        "div",
        { role: "rowgroup", class: "heads" },
        h("div", { role: "row", class: "row" }, heads),
      ),
      this.body,
    );
    this.body.addEventListener("click", (event) => this.onClick(event));
    container.append(this.element, this.emptyNote);
    new ResizeObserver(() => this.render()).observe(this.element);
  }

  get isFlat() {
    return this.order !== "tree" || this.filter !== "";
  }

  arrange(order, filter) {
    this.order = order;
    this.filter = filter;
    this.element.scrollTop = 0;
    this.rebuild();
  }

  // To be called after each change of the actors.
  update() {
    // Any change can affect a sort order, but only added and removed actors affect the tree.
    if (this.order !== "tree" || this.treeRevision !== this.actors.treeRevision) this.rebuild();
    else this.render();
  }

  rebuild() {
    this.rows = rowsToShow(this.actors, {
      order: this.order,
      filter: this.filter,
      isExpanded: (row) => this.isExpanded(row),
      withInternal: find("own").checked,
    });
    this.treeRevision = this.actors.treeRevision;
    this.render();
  }

  isExpanded(row) {
    if (this.toggled.has(row.path)) return this.toggled.get(row.path);
    if (row.path === "/user") return true;
    if (row.name === "system") return false;
    return row.depth <= EXPANDED_DEPTH_MAX && row.children.size <= EXPANDED_CHILDREN_MAX;
  }

  setExpanded(row, isExpanded) {
    if (!row.children.size) return;
    this.toggled.set(row.path, isExpanded);
    this.rebuild();
  }

  // With `reveal`, a row that is internal or below a collapsed one is made visible first.
  select(row, { reveal = false, clicked = false } = {}) {
    this.selectedPath = row.path;
    if (reveal && !this.isFlat) {
      if (isInternal(row)) find("own").checked = true;
      for (let ancestor = row.parent; ancestor; ancestor = ancestor.parent) {
        this.toggled.set(ancestor.path, true);
      }
      this.rebuild();
    }
    this.scrollTo(row);
    this.render();
    this.onSelect(row, clicked);
  }

  scrollTo(row) {
    const index = this.rows.indexOf(row);
    if (index < 0) return;
    const top = index * ROW_HEIGHT_PX;
    const bottom = top + ROW_HEIGHT_PX;
    const view = this.element;
    const height = view.clientHeight - ROW_HEIGHT_PX; // The column headers cover one row.
    if (top < view.scrollTop) view.scrollTop = top;
    else if (bottom > view.scrollTop + height) view.scrollTop = bottom - height;
  }

  onClick(event) {
    const element = event.target.closest("[data-number]");
    if (!element) return;
    const row = this.actors.rows.get(Number(element.dataset.number));
    if (!row) return;
    if (event.target.closest(".caret")) this.setExpanded(row, !this.isExpanded(row));
    else this.select(row, { clicked: true });
  }

  onKeyDown(event) {
    if (event.target !== this.element || event.ctrlKey || event.metaKey || event.altKey) return;
    const index = this.rows.findIndex((row) => row.path === this.selectedPath);
    // The column headers cover one row, and one row of the previous page stays in view.
    const pageRows = Math.max(1, Math.floor(this.element.clientHeight / ROW_HEIGHT_PX) - 2);
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: pageRows, PageUp: -pageRows };
    const isInTree = index >= 0 && !this.isFlat;
    if (event.key in steps) this.selectNearest(index + steps[event.key]);
    else if (event.key === "Home") this.selectNearest(0);
    else if (event.key === "End") this.selectNearest(this.rows.length - 1);
    else if (event.key === "ArrowRight" && isInTree) this.expandOrSelectNext(index);
    else if (event.key === "ArrowLeft" && isInTree) this.collapseOrSelectParent(index);
    else return;
    event.preventDefault();
  }

  expandOrSelectNext(index) {
    const row = this.rows[index];
    if (this.isExpanded(row)) this.selectNearest(index + 1);
    else this.setExpanded(row, true);
  }

  collapseOrSelectParent(index) {
    const row = this.rows[index];
    if (row.children.size && this.isExpanded(row)) this.setExpanded(row, false);
    else if (row.parent) this.select(row.parent);
  }

  selectNearest(index) {
    if (!this.rows.length) return;
    const nearest = Math.min(Math.max(index, 0), this.rows.length - 1);
    this.select(this.rows[nearest]);
  }

  // Creates the elements of the rows in view.
  render() {
    const { scrollTop, clientHeight } = this.element;
    const start = Math.max(0, Math.floor(scrollTop / ROW_HEIGHT_PX) - OVERSCAN_ROWS);
    const end = Math.ceil((scrollTop + clientHeight) / ROW_HEIGHT_PX) + OVERSCAN_ROWS;
    const rowsInView = this.rows.slice(start, end);
    const elements = rowsInView.map((row, offset) => this.rowElement(row, start + offset));
    this.body.style.setProperty("height", `${this.rows.length * ROW_HEIGHT_PX}px`);
    fill(this.body, elements);
    this.element.setAttribute("aria-rowcount", this.rows.length + 1);
    const active = elements.find((element) => element.getAttribute("aria-selected") === "true");
    if (active) this.element.setAttribute("aria-activedescendant", active.id);
    else this.element.removeAttribute("aria-activedescendant");
    this.element.classList.toggle("flat", this.isFlat);
    this.emptyNote.hidden = this.rows.length > 0 || !this.actors.rows.size;
  }

  isExpandable(row) {
    return row.children.size > 0 && !this.isFlat;
  }

  rowElement(row, index) {
    const { now } = this.actors;
    const cells = [
      this.nameCell(row),
      numberCell(row.rate ? rate(row.rate) : "", "rate"),
      unreadCell(row, now),
      handlingCell(row, now),
      numberCell(row.handled ? count(row.handled) : "", "handled"),
      row.restarts ? numberCell(count(row.restarts), "restarts warn") : numberCell("", "restarts"),
    ];
    const attributes = {
      role: "row",
      id: `actor-${row.number}`,
      class: "row",
      "data-number": row.number,
      "aria-rowindex": index + 2, // ARIA counts from 1, and the column headers come first.
      "aria-level": this.isFlat ? 1 : row.depth,
      "aria-selected": String(row.path === this.selectedPath),
      "aria-expanded": this.isExpandable(row) ? String(this.isExpanded(row)) : null,
      style: { top: `${index * ROW_HEIGHT_PX}px` },
    };
    return h("div", attributes, cells);
  }

  nameCell(row) {
    const caret = h("span", { class: "caret", "aria-hidden": "true" });
    let childCount = null;
    if (this.isExpandable(row)) {
      const isExpanded = this.isExpanded(row);
      caret.append(isExpanded ? "▾" : "▸");
      if (!isExpanded) childCount = h("span", { class: "count" }, count(row.children.size));
    }
    const state = row.state === "running" ? null : h("span", { class: "tag bad" }, row.state);
    const host = row.node ? ` on ${row.node}` : "";
    const indent = this.isFlat ? 0 : (row.depth - 1) * INDENT_PX;
    return h(
      "span",
      {
        role: "gridcell",
        class: "name",
        title: `${row.path}\n${row.className}${host}`,
        style: { "padding-left": `${indent}px` },
      },
      caret,
      h("span", { class: "text" }, shortened(this.isFlat ? row.path : row.name)),
      childCount,
      state,
      row.parent ? h("span", { class: "kind" }, row.label + host) : null,
    );
  }
}

function numberCell(text, className) {
  return h("span", { role: "gridcell", class: `number ${className}` }, text);
}

function ageClass(seconds) {
  if (seconds > BAD_AGE_S) return "bad";
  if (seconds > WARN_AGE_S) return "warn";
  return "";
}

function handlingCell(row, now) {
  const age = handlingAge(row, now);
  const texts = [h("span", {}, row.handling), " ", h("span", {}, duration(age))];
  const attributes = { role: "gridcell", class: `handling ${ageClass(age)}` };
  return h("span", attributes, row.handling ? texts : null);
}

function unreadCell(row, now) {
  if (!row.unread) return numberCell("", "unread");
  const age = unreadAge(row, now);
  const title = `${plural(row.unread, "unread message")}, the oldest waiting for ${duration(age)}`;
  const width = Math.min(100, BAR_STEP_PERCENT * (1 + Math.log10(row.unread)));
  const bar = h("span", { class: `bar ${ageClass(age)}`, style: { width: `${width}%` } });
  return h(
    "span",
    { role: "gridcell", class: "number unread", title },
    bar,
    h("b", {}, count(row.unread)),
  );
}

// A generated name has a long number. Its last digits are enough to tell actors apart.
function shortened(name) {
  return name.replace(/~\d{5,}(\d{4})(?=\/|$)/g, "~…$1");
}
