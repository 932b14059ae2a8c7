// All flows with their rate, errors and latency.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { engineLine } from "../flows.js";
import { href, remember } from "../router.js";
import { table } from "../tables.js";
import { link, panel } from "../widgets.js";
import { count, plural, rate } from "../format.js";
import * as shared from "./charts.js";

const COLUMNS = [
  ["Flow"],
  ...["Errors", "Rate", "p50", "p95", "p99", "Calls", "In flight"].map((name) => [name, true]),
  ["Rate and errors"],
];

export function showFlows(element, params, facts) {
  const [charts, engines] = [h("div", { class: "charts" }), h("div")];
  const [list, notes] = [h("div", { class: "flow-list" }), h("div")];
  const error = shared.errorLine();
  const search = h("input", {
    type: "search",
    placeholder: "Filter  /",
    "aria-label": "Filter the flows by name",
    value: params.q,
    oninput: () => {
      params.q = search.value;
      remember(href(["flows"], { q: params.q, window: params.window }));
      update().catch(error.show);
    },
  });
  const tools = [search, shared.windowChoice(["flows"], params)];
  element.append(error.element, charts, panel("Flows", tools, list, notes));
  element.append(panel("Engines", null, engines));

  async function update() {
    const { q } = params;
    const found = await get("flows", { window: params.window, q });
    if (q !== params.q) return;
    error.show(null);
    shared.showCharts(charts, found.figures, found.course);
    const rows = found.flows.map((flow) => row(flow, params));
    const none = q ? "No flow matches the filter." : "No calls yet.";
    if (rows.length) table(list, "Flows", COLUMNS, rows);
    else fill(list, h("p", { class: "quiet" }, none));
    const more = `${plural(found.more, "more flow")}: use the filter.`;
    fill(notes, found.more ? h("p", { class: "quiet" }, more) : null, shared.olderNote(found.older));
    const named = ({ process, name }) => (facts.processes.length > 1 ? `${process}: ${name}` : name);
    fill(
      engines,
      found.engines.map((engine) => engineLine({ ...engine, name: named(engine) })),
    );
  }
  return poll(update, 2, error.show);
}

function row(flow, params) {
  const errors = `${count(flow.failed)} (${shared.percent(flow.failed / flow.calls)})`;
  return [
    link(href(["flows", flow.name], { window: params.window }), flow.name),
    flow.failed ? h("span", { class: "tag bad" }, errors) : "0",
    rate(flow.rate),
    ...[flow.p50, flow.p95, flow.p99].map(shared.latency),
    count(flow.calls),
    count(flow.running),
    shared.sparkline(flow.course),
  ];
}
