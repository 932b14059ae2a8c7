// Shows the alerts (see alerts.js) in the panel above every view. The CSS calls them findings.

import { fill, h } from "./dom.js";
import { plural } from "./format.js";

const ALL_IS_WELL = "Nothing needs attention";

export function countProblems(alerts) {
  return alerts.reduce((sum, alert) => sum + (alert.count ?? 1), 0);
}

// The worst of `alerts` must come first. A click on an actor's alert calls `selectActor(path)`.
// `doubt` is null, or says why a lack of alerts proves nothing.
export function showAlerts(section, container, alerts, selectActor, doubt) {
  section.dataset.level = alerts[0]?.level ?? (doubt ? "unknown" : "good");
  const heading = section.querySelector("h2");
  const title = alerts.length ? plural(countProblems(alerts), "problem") : (doubt ?? ALL_IS_WELL);
  if (heading.textContent !== title) heading.textContent = title;
  const elements = alerts.map((alert) => alertElement(alert, selectActor));
  fill(container, elements);
}

function alertElement({ level, title, text, stack, href, path }, selectActor) {
  const className = `finding ${level}`;
  const body = [h("span", { class: "title" }, title), h("span", { class: "quiet" }, text)];
  if (stack?.length) body.push(h("pre", {}, stack.join("\n")));
  if (href) return h("a", { href, class: className, "data-key": href }, body);
  if (!path) return h("div", { class: className }, body);
  const onclick = () => selectActor(path);
  return h("button", { type: "button", class: className, "data-key": path, onclick }, body);
}
