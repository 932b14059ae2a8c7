// The workers of a coordinator: a list, and one worker.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { href } from "../router.js";
import { table } from "../tables.js";
import { badge, link, pager, panel, properties, showError } from "../widgets.js";
import { count, plural } from "../format.js";

const PAGE_SIZE = 100;
const SHOWN_MAX = 5; // flows in a row of the list, and workers in an alert
const STATES = { ready: "good", draining: "warn", unresponsive: "bad" };
const COLUMNS = [["Worker"], ["State"], ["Labels"], ["Load"], ["Flows and code"], ["Release"]];
const EARLIER = "The coordinator runs an earlier release, which does not describe its workers.";

export const title = "Workers";
export const routes = ["/workers", "/workers/:name"];

export function isAvailable(facts) {
  return Boolean(facts.cluster);
}

export function alerts(facts) {
  const differences = facts.cluster?.differences ?? [];
  if (!differences.length) return [];
  const text = Object.entries(differences[0].workers)
    .map(([code, names]) => `${fingerprint(code)} on ${some(names)}`)
    .join("; ");
  const flows = some(differences.map(({ flow }) => flow));
  const title = `Workers run different code for ${flows}`;
  return [{ level: "warn", title, text, href: href(["workers"]) }];
}

export function render(element, { route, name, page }) {
  async function update() {
    const { workers, differences } = await get("cluster/workers");
    if (workers === null) fill(element, panel("Workers", null, quiet(EARLIER)));
    else if (route === "/workers") fill(element, list(workers, differences, Number(page) || 1));
    else fill(element, one(workers.find((each) => each.name === name), name, differences));
  }
  return poll(update, 1.5, (error) => showError(element, error));
}

function list(workers, differences, page) {
  if (!workers.length) return panel("Workers", null, quiet("No worker is connected."));
  const rows = workers.slice((page - 1) * PAGE_SIZE, page * PAGE_SIZE).map((worker) => {
    const flows = worker.flows.map((flow) => ({ flow, warning: warningOf(flow, differences) }));
    flows.sort((a, b) => Boolean(b.warning) - Boolean(a.warning));
    const lines = flows
      .slice(0, SHOWN_MAX)
      .map(({ flow, warning }) => h("div", {}, nameOf(flow), " ", codeOf(flow), " ", warning));
    if (flows.length > SHOWN_MAX) lines.push(quiet(`and ${count(flows.length - SHOWN_MAX)} more`));
    const name = link(href(["workers", worker.name]), worker.name);
    return [name, stateOf(worker), labelsOf(worker), loadOf(worker), lines, worker.release];
  });
  const body = h("div", { class: "cluster-workers" });
  table(body, "List of workers", COLUMNS, rows);
  const slots = workers.reduce((sum, worker) => sum + worker.slots, 0);
  const total = quiet(`${plural(workers.length, "worker")}, ${plural(slots, "slot")}`);
  const to = (number) => href(["workers"], { page: number });
  const more = page * PAGE_SIZE < workers.length;
  return panel("Workers", total, body, pager(page > 1 && to(page - 1), more && to(page + 1)));
}

function one(worker, name, differences) {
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
    flow.code.slice(0, Math.max(0, flow.code.lastIndexOf(":"))),
    codeOf(flow),
    warningOf(flow, differences),
  ]);
  for (const [flow, labels] of Object.entries(worker.lacks_labels))
    rows.push([flow, "", "", `Not run here: requires ${labels.join(", ")}`]);
  const body = h("div", {});
  table(body, "Flows of the worker", [["Flow"], ["Module"], ["Fingerprint"], ["Note"]], rows);
  return [panel(`Worker ${name}`, back, properties(pairs)), panel("Flows", null, body)];
}

function stateOf({ state }) {
  return badge(state, STATES[state]);
}

function labelsOf({ labels }) {
  return labels.flatMap((label) => [h("span", { class: "tag" }, label), " "]);
}

function loadOf({ name, slots, batches }) {
  const busy = Math.min(batches, slots);
  const meter = h("progress", { max: slots || 1, value: busy, "aria-label": `Load of ${name}` });
  return [meter, ` ${count(busy)} of ${plural(slots, "slot")}`];
}

function nameOf({ name, version }) {
  return version ? `${name} (${version})` : name;
}

function fingerprint(code) {
  return code.split(":").pop();
}

function codeOf({ code }) {
  return h("code", { class: "quiet", title: code }, fingerprint(code) || "unknown");
}

function warningOf({ name, version }, differences) {
  const differs = differences.some((each) => each.flow === name && each.version === version);
  return differs ? badge("code differs", "warn") : null;
}

function some(names) {
  const more = names.length - SHOWN_MAX;
  return names.slice(0, SHOWN_MAX).join(", ") + (more > 0 ? ` and ${count(more)} more` : "");
}

function quiet(text) {
  return h("p", { class: "quiet" }, text);
}
