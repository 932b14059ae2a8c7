// Shows what needs attention.

import { fill, h } from "./dom.js";
import { plural } from "./format.js";

export function showFindings(section, container, found, onPath) {
  const level = found.length ? found[0].level : "good";
  section.dataset.level = level;
  const heading = section.querySelector("h2");
  const title = found.length
    ? plural(found.length, "problem")
    : "Nothing needs attention";
  if (heading.textContent !== title) heading.textContent = title;
  fill(
    container,
    found.map((each) => {
      const body = [
        h("span", { class: "title" }, each.title),
        h("span", { class: "quiet" }, each.text),
        each.stack?.length ? h("pre", {}, each.stack.join("\n")) : null,
      ];
      if (each.href) {
        const link = { href: each.href, class: `finding ${each.level}`, "data-key": each.href };
        return h("a", link, body);
      }
      if (!each.path) return h("div", { class: `finding ${each.level}` }, body);
      const attributes = { type: "button", class: `finding ${each.level}`, "data-key": each.path };
      return h("button", { ...attributes, onclick: () => onPath(each.path) }, body);
    }),
  );
  return level;
}
