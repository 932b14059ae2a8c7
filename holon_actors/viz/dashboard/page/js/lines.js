// Lists that grow at their end: events, and the log.

import { h } from "./dom.js";
import { errorIn, uncolored } from "./format.js";

const KEPT = 500;

export class Lines {
  // `make(entry)` returns the element of a line, `fits(entry)` whether it is to be seen.
  constructor(container, make) {
    this.container = container;
    this.make = make;
    this.entries = [];
    this.fits = () => true;
    container.append(nothing());
    let wasHidden = true; // then it could not be scrolled
    new ResizeObserver(() => {
      if (wasHidden) container.scrollTop = container.scrollHeight;
      wasHidden = !container.clientHeight;
    }).observe(container);
  }

  add(entries, anew) {
    if (anew) this.entries = [];
    this.entries = [...this.entries, ...entries].slice(-KEPT);
    if (anew) this.restrict(this.fits);
    else if (entries.length) this.paint(entries.filter(this.fits));
  }

  restrict(fits) {
    this.fits = fits;
    this.container.replaceChildren();
    this.paint(this.entries.filter(fits));
  }

  // Follows the end, unless the reader has scrolled away from it.
  paint(entries) {
    const { container } = this;
    const atEnd = container.scrollTop + container.clientHeight >= container.scrollHeight - 8;
    container.querySelector(".quiet.empty")?.remove();
    container.append(...entries.map(this.make));
    while (container.childElementCount > KEPT) container.firstElementChild.remove();
    if (!container.childElementCount) container.append(nothing());
    if (atEnd) container.scrollTop = container.scrollHeight;
  }
}

function nothing() {
  return h("p", { class: "quiet empty" }, "Nothing yet.");
}

// A line whose text may have more lines: its error or last line is shown, and all on demand.
export function line(parts, text) {
  const [first, ...more] = uncolored(text).trimEnd().split("\n");
  const head = more.length ? first.replace(/:? ?Traceback \(.*$/, "") : first;
  const all = more.join("\n");
  const rest = all ? h("details", {}, h("summary", {}, errorIn(all)), h("pre", {}, all)) : null;
  return h("div", { class: "line" }, parts, h("span", {}, head), rest);
}
