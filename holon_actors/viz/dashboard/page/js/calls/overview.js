// Lists all flows with their rate, errors and latency, and the engines that run them.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { engineLine } from "../flows.js";
import { count, percent, plural, rate } from "../format.js";
import { href, replaceUrl } from "../router.js";
import { numeric, showTable } from "../tables.js";
import { link, panel, quiet } from "../widgets.js";
import { errorLine, latency, showCharts, sparkline, windowSelect } from "./charts.js";

const POLL_S = 2;
const COLUMNS = [
  "Flow",
  ...["Errors", "Rate", "p50", "p95", "p99", "Calls", "In flight"].map(numeric),
  "Rate and errors",
];

export function showFlows(element, params, facts) {
  const charts = h("div", { class: "charts" });
  const list = h("div", { class: "flow-list" });
  const notes = h("div");
  const engines = h("div");
  const error = errorLine();
  const search = h("input", {
    type: "search",
    placeholder: "Filter  /",
    "aria-label": "Filter the flows by name",
    value: params.q,
    oninput: () => {
      params.q = search.value;
      replaceUrl(href(["flows"], { q: params.q, window: params.window }));
      update().catch(error.show);
    },
  });
  const tools = [search, windowSelect(["flows"], params)];
  element.append(error.element, charts, panel("Flows", tools, list, notes));
  element.append(panel("Engines", null, engines));

  async function update() {
    const { q } = params;
    const response = await get("flows", { window: params.window, q });
    if (q !== params.q) return; // The user has changed the filter during the request.
    error.show(null);
    showCharts(charts, response.figures, response.course);
    const rows = response.flows.map((flow) => flowRow(flow, params, response.figures));
    const emptyText = q ? "No flow matches the filter." : "No calls yet.";
    if (rows.length) showTable(list, "Flows", COLUMNS, rows);
    else fill(list, quiet(emptyText));
    const more = `${plural(response.more, "more flow")}: use the filter.`;
    fill(notes, response.more ? quiet(more) : null);
    const engineName = ({ process, name }) =>
      facts.processes.length > 1 ? `${process}: ${name}` : name;
    fill(
      engines,
      response.engines.map((engine) => engineLine({ ...engine, name: engineName(engine) })),
    );
  }
  return poll(update, POLL_S, error.show);
}

function flowRow(flow, params, { is_partial: isPartial }) {
  const errors = `${count(flow.failed)} (${percent(flow.failed / flow.calls)})`;
  return [
    link(href(["flows", flow.name], { window: params.window }), flow.name),
    flow.failed ? h("span", { class: "tag bad" }, errors) : "0",
    rate(flow.rate),
    ...[flow.p50, flow.p95, flow.p99].map(latency),
    `${isPartial ? "at least " : ""}${count(flow.calls)}`,
    count(flow.running),
    sparkline(flow.course),
  ];
}
