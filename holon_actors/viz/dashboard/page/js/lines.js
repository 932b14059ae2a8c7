// A scrolling list that grows at its end, for events, the log and traced messages.
//
// An *entry* is the data of one item, and a *line* is its element. An entry with `missing` stands
// for so many that the system has not kept.

import { h } from "./dom.js";
import { errorIn, plural, uncolored } from "./format.js";

const ENTRIES_MAX = 1_100; // This exceeds what a system keeps, so that the first gap stays in view.
const NEAR_END_PX = 8; // A list that is scrolled so close to its end counts as being there.

export class Lines {
  constructor(container, lineOf) {
    this.container = container;
    this.lineOf = lineOf; // It returns the line for an entry.
    this.entries = []; // The latest entries, including those that the filter hides.
    this.isShown = () => true; // The filter, which is called with an entry.
    container.append(placeholder());
    // A hidden element cannot be scrolled, so the list scrolls to its end when it appears.
    let wasHidden = true;
    new ResizeObserver(() => {
      if (wasHidden) container.scrollTop = container.scrollHeight;
      wasHidden = !container.clientHeight;
    }).observe(container);
  }

  add(entries, { replace = false } = {}) {
    if (replace) this.entries = [];
    this.entries = [...this.entries, ...entries].slice(-ENTRIES_MAX);
    if (replace) this.setFilter(this.isShown);
    else if (entries.length) this.appendLines(entries);
  }

  setFilter(isShown) {
    this.isShown = isShown;
    this.container.replaceChildren();
    this.appendLines(this.entries);
  }

  // Follows the end, unless the reader has scrolled away from it.
  appendLines(entries) {
    const { container } = this;
    const isAtEnd =
      container.scrollTop + container.clientHeight >= container.scrollHeight - NEAR_END_PX;
    container.querySelector(".quiet.empty")?.remove();
    const shown = entries.filter((entry) => entry.missing || this.isShown(entry));
    container.append(...shown.map((entry) => (entry.missing ? gap(entry) : this.lineOf(entry))));
    while (container.childElementCount > ENTRIES_MAX) container.firstElementChild.remove();
    if (!container.childElementCount) container.append(placeholder());
    if (isAtEnd) container.scrollTop = container.scrollHeight;
  }
}

function gap({ missing }) {
  const text = `${plural(missing, "entry was", "entries were")} not kept.`;
  return h("p", { class: "line quiet" }, text);
}

function placeholder() {
  return h("p", { class: "quiet empty" }, "Nothing yet.");
}

// Shows `labels` and the first line of `text`. Further lines, such as a traceback, are collapsed.
export function expandableLine(labels, text) {
  const [first, ...others] = uncolored(text).trimEnd().split("\n");
  if (!others.length) return h("div", { class: "line" }, labels, h("span", {}, first));
  const headline = first.replace(/:? ?Traceback \(.*$/, "");
  const rest = others.join("\n");
  const details = h("details", {}, h("summary", {}, errorIn(rest)), h("pre", {}, rest));
  return h("div", { class: "line" }, labels, h("span", {}, headline), details);
}
