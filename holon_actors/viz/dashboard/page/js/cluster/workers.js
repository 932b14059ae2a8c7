// The Workers view, which shows all workers of a cluster, or one. views.js explains the exports.
//
// A flow's `code` is "MODULE:FINGERPRINT", where the *fingerprint* is a hash of its code. A
// *difference* is a flow and version whose code is not the same on all workers.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { count, plural, shortList } from "../format.js";
import { href } from "../router.js";
import { storeTable } from "../store/elements.js";
import { showTable } from "../tables.js";
import { badge, link, pager, panel, properties, quiet, showError } from "../widgets.js";

const POLL_S = 1.5;
const PAGE_SIZE = 100;
const SHOWN_MAX = 5; // A row of the list names so many flows.
const STATE_LEVELS = { ready: "good", draining: "warn", unresponsive: "bad", lost: "bad" };
const COLUMNS = ["Worker", "State", "Labels", "Load", "Flows and code", "Release"];

export const title = "Workers";
export const routes = ["/workers", "/workers/:name"];

export function isAvailable(facts) {
  return Boolean(facts.cluster);
}

export function alerts({ cluster: { differences = [], unresponsive = [], lost = [] } }) {
  return [
    ...workerAlerts(lost, "worker was lost recently", "workers were lost recently"),
    ...workerAlerts(unresponsive, "worker does not respond", "workers do not respond"),
    ...codeAlerts(differences),
  ];
}

function workerAlerts(names, ofOne, ofMany) {
  if (!names.length) return [];
  const problem = plural(names.length, ofOne, ofMany);
  return [{ level: "warn", title: problem, text: shortList(names), href: href(["workers"]) }];
}

function codeAlerts(differences) {
  if (!differences.length) return [];
  const text = Object.entries(differences[0].workers)
    .map(([code, names]) => `${fingerprint(code)} on ${shortList(names)}`)
    .join("; ");
  const flows = shortList(differences.map(({ flow }) => flow));
  return [
    {
      level: "warn",
      title: `Workers run different code for ${flows}`,
      text,
      href: href(["workers"]),
    },
  ];
}

export function render(element, { route, name, page }) {
  async function update() {
    const { workers, differences } = await get("cluster/workers");
    if (route === "/workers") {
      fill(element, listPanel(workers, differences, Number(page) || 1));
    } else fill(element, workerPanels(workers, name, differences));
  }
  return poll(update, POLL_S, (error) => showError(element, error));
}

function listPanel(workers, differences, page) {
  if (!workers.length) return panel("Workers", null, quiet("No worker is connected."));
  const workersOnPage = workers.slice((page - 1) * PAGE_SIZE, page * PAGE_SIZE);
  const rows = workersOnPage.map((worker) => [
    link(href(["workers", worker.name]), worker.name),
    stateOf(worker),
    h("div", {}, labelsOf(worker)),
    h("div", {}, loadOf(worker)),
    h("div", {}, flowLines(worker, differences)),
    worker.release,
  ]);
  const body = h("div", { class: "cluster-workers" }, storeTable("List of workers", COLUMNS, rows));
  const present = workers.filter((worker) => worker.state !== "lost");
  const slots = present.reduce((sum, worker) => sum + worker.slots, 0);
  const total = quiet(`${plural(present.length, "worker")}, ${plural(slots, "slot")}`);
  const pageHref = (number) => href(["workers"], { page: number });
  const previous = page > 1 ? pageHref(page - 1) : null;
  const next = page * PAGE_SIZE < workers.length ? pageHref(page + 1) : null;
  return panel("Workers", total, body, pager(previous, next));
}

function flowLines(worker, differences) {
  const flows = worker.flows.map((flow) => ({ flow, warning: warningOf(flow, differences) }));
  // Flows with a warning come first, so that they are not cut off.
  flows.sort((a, b) => Boolean(b.warning) - Boolean(a.warning));
  const lines = flows
    .slice(0, SHOWN_MAX)
    .map(({ flow, warning }) => h("div", {}, nameOf(flow), " ", codeOf(flow), " ", warning));
  if (flows.length > SHOWN_MAX) lines.push(quiet(`and ${count(flows.length - SHOWN_MAX)} more`));
  return lines;
}

function workerPanels(workers, name, differences) {
  const worker = workers.find((candidate) => candidate.name === name);
  const back = link(href(["workers"]), "All workers");
  if (!worker) return panel(`Worker ${name}`, back, quiet("It is not connected."));
  const jobs = worker.jobs.map((id) => h("div", {}, link(href(["jobs", id]), id)));
  const pairs = [
    ["State", stateOf(worker)],
    ["Labels", worker.labels.length ? labelsOf(worker) : "none"],
    ["Load", loadOf(worker)],
    ["Items in flight", count(worker.tasks)],
    ["Release", worker.release],
    ["Jobs", jobs.length ? jobs : "none"],
  ];
  const rows = worker.flows.map((flow) => [
    nameOf(flow),
    moduleName(flow.code),
    codeOf(flow),
    warningOf(flow, differences),
  ]);
  for (const [flow, labels] of Object.entries(worker.lacks_labels)) {
    rows.push([flow, "", "", `Not run here: requires ${labels.join(", ")}`]);
  }
  const body = h("div", {});
  showTable(body, "Flows of the worker", ["Flow", "Module", "Fingerprint", "Note"], rows);
  return [panel(`Worker ${name}`, back, properties(pairs)), panel("Flows", null, body)];
}

function stateOf({ state }) {
  return badge(state, STATE_LEVELS[state]);
}

function labelsOf({ labels }) {
  return labels.flatMap((label) => [h("span", { class: "tag" }, label), " "]);
}

function loadOf({ name, slots, batches, blocked = 0 }) {
  const busy = Math.min(batches + blocked, slots);
  const held = blocked ? `, ${count(blocked)} held by calls that were given up` : "";
  const meter = h("progress", { max: slots || 1, value: busy, "aria-label": `Load of ${name}` });
  return [meter, ` ${count(busy)} of ${plural(slots, "slot")}${held}`];
}

function nameOf({ name, version }) {
  return version ? `${name} (${version})` : name;
}

function moduleName(code) {
  return code.slice(0, Math.max(0, code.lastIndexOf(":")));
}

function fingerprint(code) {
  return code.split(":").pop();
}

function codeOf({ code }) {
  return h("code", { class: "quiet", title: code }, fingerprint(code) || "unknown");
}

function warningOf({ name, version }, differences) {
  const differs = differences.some(
    (difference) => difference.flow === name && difference.version === version,
  );
  return differs ? badge("code differs", "warn") : null;
}
