// Shows a table of text and elements, which scrolls sideways if it is too wide.
//
// A *column* is its name, or an object with `name` and `isNumber`. A *row* is an array of cells.

import { fill, h } from "./dom.js";
import { count } from "./format.js";
import { quiet } from "./widgets.js";

const ROWS_MAX = 100;

// Returns a column whose cells are aligned as numbers.
export function numeric(name) {
  return { name, isNumber: true };
}

export function columnName(column) {
  return typeof column === "string" ? column : column.name;
}

function columnClass(column) {
  return column.isNumber ? "number" : null;
}

// Replaces the content of the container. Only screen readers present the caption.
export function showTable(container, caption, columns, rows) {
  const head = columns.map((column) =>
    h("th", { scope: "col", class: columnClass(column) }, columnName(column)),
  );
  const body = rows.slice(0, ROWS_MAX).map((row) => {
    const cells = row.map((cell, index) =>
      h("td", { class: columnClass(columns[index]) }, cell ?? ""),
    );
    return h("tr", {}, cells);
  });
  const more = rows.length > ROWS_MAX ? quiet(`${count(rows.length - ROWS_MAX)} more`) : null;
  const element = h(
    "table",
    {},
    h("caption", { class: "hidden" }, caption),
    h("thead", {}, h("tr", {}, head)),
    h("tbody", {}, body),
  );
  const attributes = {
    class: "scroll",
    tabindex: "0",
    role: "group",
    "aria-label": caption,
    "data-key": caption,
  };
  fill(container, h("div", attributes, element), more);
}
