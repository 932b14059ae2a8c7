// One flow: its charts, its failures by cause, its slowest calls and its graph.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { graph } from "../flows.js";
import { href } from "../router.js";
import { table } from "../tables.js";
import { link, panel } from "../widgets.js";
import { clock, duration, place, plural } from "../format.js";
import * as shared from "./charts.js";

export function showFlow(element, params) {
  const { flow } = params;
  const charts = h("div", { class: "charts" });
  const [causes, slow, nodes, notes] = [h("div", { class: "causes" }), h("div"), h("div"), h("div")];
  const error = shared.errorLine();
  const title = h("h2", { class: "crumbs" }, link("#/flows", "Flows"), " / ", flow);
  const stages = panel("Mean time of each node", null, nodes);
  element.append(
    h("div", { class: "head" }, title, shared.windowChoice(["flows", flow], params)),
    error.element,
    charts,
    h(
      "div",
      { class: "grid" },
      panel("Failed calls", null, causes, notes),
      panel("Slowest calls", null, slow),
    ),
    stages,
  );

  async function update() {
    const found = await get("flow", { name: flow, window: params.window });
    error.show(null);
    shared.showCharts(charts, found.figures, found.course);
    const none = () => h("p", { class: "quiet" }, found.older ? "Not available." : "None.");
    fill(causes, found.causes.length ? found.causes.map(causeOf) : none());
    fill(notes, shared.olderNote(found.older));
    const columns = [["Duration"], ["Finished"], ["Trace"]];
    if (found.slow.length) table(slow, "Slowest calls", columns, found.slow.map(slowRow));
    else fill(slow, none());
    stages.hidden = !(found.graph?.nodes.length > 1);
    if (found.graph) fill(nodes, graph(found.graph));
  }
  return poll(update, 2, error.show);
}

function to(call) {
  return href(["flows", call.flow, "calls", call.number], { engine: call.engine });
}

function finished(call) {
  return clock(Date.now() / 1e3 - call.age_s);
}

function causeOf({ count, calls, age_s }, index) {
  const [first, ...others] = calls;
  const { raised } = first;
  const times = `${plural(count, "failure")}, the last at about ${finished({ age_s })}`;
  return h(
    "div",
    { class: "cause" },
    h(
      "a",
      { class: "finding bad", href: to(first), "data-key": `cause ${index}` },
      h("span", { class: "title" }, first.error),
      raised && h("code", {}, `${place(raised.file)}:${raised.line} in ${raised.function}`),
    ),
    h(
      "p",
      { class: "others" },
      h("span", { class: "quiet" }, others.length ? `${times}. Other calls:` : times),
      others.map((call) => link(to(call), finished(call))),
    ),
  );
}

function slowRow(call) {
  return [link(to(call), duration(call.took_s)), finished(call), call.traced ? "yes" : "no"];
}
