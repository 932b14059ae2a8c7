// Shows a Python traceback. Holon's own frames are hidden until the user asks for them.

import { fill, h } from "./dom.js";
import { block, panel } from "./widgets.js";

const HOLON_FRAME = /^[ |]*File ".*[/\\]holon_actors[/\\]/;

export function tracebackPanel(text) {
  if (!text) return null;
  const checkbox = h("input", { type: "checkbox", onchange: () => render() });
  const body = h("div", { class: "traceback" });
  function render() {
    const shown = checkbox.checked ? text : withoutHolonFrames(text);
    fill(body, block("Traceback", shown));
  }
  render();
  return panel("Traceback", h("label", { class: "check" }, checkbox, "Show Holon's frames"), body);
}

// The lines of a frame are indented more deeply than its first one.
export function withoutHolonFrames(text) {
  const indent = (line) => line.match(/^[ |]*/)[0].length;
  const lines = [];
  let hiddenIndent = null; // Within one of Holon's frames, this is the indent of its first line.
  for (const line of text.split("\n")) {
    if (hiddenIndent !== null && indent(line) > hiddenIndent) continue;
    if (HOLON_FRAME.test(line)) {
      hiddenIndent = indent(line);
    } else {
      hiddenIndent = null;
      lines.push(line);
    }
  }
  return lines.join("\n");
}
