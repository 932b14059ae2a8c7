// The Engines view, which lists the engines that have a lease in a store.
//
// An engine renews its *lease* while it runs. When that expires, other engines take over its jobs.

import { h } from "../dom.js";
import { count } from "../format.js";
import { numeric } from "../tables.js";
import { badge, panel, relativeTime } from "../widgets.js";
import { storeTable } from "./elements.js";
import { PolledRegion } from "./polled_region.js";

export const title = "Engines";
export const routes = ["/store/engines"];

const STATUS_LEVELS = { running: "good", draining: "warn", expired: "bad" };
const COLUMNS = [
  "Engine",
  "Status",
  "Holon",
  "PID",
  "Started",
  numeric("Jobs"),
  "Flows",
  "Stored actors",
  "Schedules",
  "Labels",
];

export function render(element) {
  const body = h("div");
  element.append(panel(title, null, body));
  const region = new PolledRegion(body, "engines", content);
  region.start();
  return () => region.stop();
}

function content({ engines }) {
  const rows = engines.map((engine) => [
    h("code", {}, engine.id),
    badge(
      engine.status === "expired" ? "lease expired" : engine.status,
      STATUS_LEVELS[engine.status],
    ),
    engine.holon,
    engine.pid,
    relativeTime(engine.started_at),
    count(engine.jobs),
    flowsText(engine),
    engine.entities.join(", "),
    engine.schedules.join(", "),
    engine.labels.join(", "),
  ]);
  const emptyText = "No engine is running. Jobs wait in the store until one starts.";
  return storeTable(title, COLUMNS, rows, emptyText);
}

function flowsText({ flows, lacking }) {
  return [
    ...flows.map(([name, version]) => (version === null ? name : `${name} (${version})`)),
    ...lacking.map(([name, labels]) => `${name} (lacks the labels ${labels.join(", ")})`),
  ].join(", ");
}
