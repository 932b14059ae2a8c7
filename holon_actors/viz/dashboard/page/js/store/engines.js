// The engines that have a lease in a store.

import { h } from "../dom.js";
import { badge, panel, when } from "../widgets.js";
import { count } from "../format.js";
import { Live } from "./polled_region.js";
import { rowsOf } from "./elements.js";

export const title = "Engines";
export const routes = ["/store/engines"];

const LEVELS = { running: "good", draining: "warn", expired: "bad" };
const ABOUT = ["Engine", "Status", "Holon", "PID", "Started", ["Jobs", true]];
const COLUMNS = [...ABOUT, "Flows", "Entity types", "Schedules", "Labels"];

export function render(element) {
  const body = h("div");
  element.append(panel(title, null, body));
  return new Live(body, "engines", paint).start({}).stop;
}

function paint({ engines }) {
  const rows = engines.map((each) => [
    h("code", {}, each.id),
    badge(each.status === "expired" ? "lease expired" : each.status, LEVELS[each.status]),
    each.holon,
    each.pid,
    when(each.started_at),
    count(each.jobs),
    [
      ...each.flows.map(([name, version]) => (version === null ? name : `${name} (${version})`)),
      ...each.lacking.map(([name, labels]) => `${name} (lacks the labels ${labels.join(", ")})`),
    ].join(", "),
    ...[each.entities, each.schedules, each.labels].map((names) => names.join(", ")),
  ]);
  const empty = "No engine is running. Jobs and messages stay in the store until one starts.";
  return rowsOf(title, COLUMNS, rows, empty);
}
