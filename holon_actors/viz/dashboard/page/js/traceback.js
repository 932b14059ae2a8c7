// A traceback, without Holon's frames until they are asked for.

import { fill, h } from "./dom.js";
import { block, panel } from "./widgets.js";

const OWN_FRAME = /^[ |]*File ".*[/\\]holon_actors[/\\]/;

export function traceback(text) {
  if (!text) return null;
  const whole = h("input", { type: "checkbox", onchange: () => paint() });
  const body = h("div", { class: "traceback" });
  const paint = () => fill(body, block("Traceback", whole.checked ? text : withoutOwn(text)));
  paint();
  return panel("Traceback", h("label", { class: "check" }, whole, "Show Holon's frames"), body);
}

// The lines of a frame are indented more deeply than its first one.
function withoutOwn(text) {
  const indent = (line) => line.match(/^[ |]*/)[0].length;
  let skipped = Infinity;
  const lines = text.split("\n").filter((line) => {
    if (indent(line) > skipped) return false;
    skipped = OWN_FRAME.test(line) ? indent(line) : Infinity;
    return skipped === Infinity;
  });
  return lines.join("\n");
}
