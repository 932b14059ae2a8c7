// The Jobs view, which lists and searches the jobs of a coordinator. views.js explains the exports.
//
// A *coordinator* is the actor that hands the jobs of a cluster to its workers.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { count, nowSeconds, plural, shortened } from "../format.js";
import { href, replaceUrl } from "../router.js";
import { storeTable } from "../store/elements.js";
import { numeric } from "../tables.js";
import { badge, link, pager, panel, relativeTime, showError } from "../widgets.js";
import { elapsedTime, progress, renderJob } from "./job.js";

const STATUSES = ["running", "done", "failed", "cancelled"];
const RECENT_S = 300; // A job that failed longer ago causes no alert.
const UNSERVED_S = 3; // A job may wait so long for its first worker.
const ALERTS_MAX = 3; // Further failed jobs are summarized in one alert.
const DEBOUNCE_MS = 200; // The search starts when the user has not typed for so long.
const POLL_S = 1.5;
const SEARCH_POLL_S = 5; // A search costs the coordinator more than a plain list does.
// Errors are cut off after so many characters.
const ALERT_ERROR_MAX = 300;
const ROW_ERROR_MAX = 200;
const COLUMNS = ["Job", "Flow", "Status", "Items", "Started", numeric("Time"), "Error"];

export const title = "Jobs";
export const routes = ["/jobs", "/jobs/:id"];

export function isAvailable(facts) {
  return Boolean(facts.cluster);
}

export function alerts({ cluster }) {
  if (cluster.error) {
    return [{ level: "bad", title: "The coordinator does not respond", text: cluster.error }];
  }
  return [...unservedAlerts(cluster), ...failureAlerts(cluster)];
}

function unservedAlerts({ unserved = [], workers, has_more_running: hasMore }) {
  const jobs = unserved.filter((job) => nowSeconds() - job.accepted_at > UNSERVED_S);
  if (!jobs.length) return [];
  const subject = `${hasMore ? "At least " : ""}${plural(jobs.length, "job has", "jobs have")}`;
  const text = workers ? `No worker runs ${jobs[0].flow}.` : "No worker responds.";
  return [{ level: "bad", title: `${subject} no worker`, text, href: href(["workers"]) }];
}

function failureAlerts({ failed = [], has_more_failed: hasMore }) {
  const recent = failed.filter((job) => nowSeconds() - job.finished_at < RECENT_S);
  const shown = recent.slice(0, ALERTS_MAX).map((job) => ({
    level: "warn",
    title: `Job ${job.id} (${job.flow}) failed`,
    text: shortened(job.error, ALERT_ERROR_MAX),
    href: href(["jobs", job.id]),
  }));
  if (recent.length <= ALERTS_MAX) return shown;
  const qualifier = hasMore && recent.length === failed.length ? "At least " : "";
  const summary = `${qualifier}${count(recent.length)} jobs failed recently`;
  const text = [...new Set(recent.map((job) => job.flow))].join(", ");
  const to = href(["jobs"], { status: "failed" });
  const more = recent.length - ALERTS_MAX;
  return [...shown, { level: "warn", title: summary, text, href: to, count: more }];
}

export function render(element, params) {
  return params.route === "/jobs/:id" ? renderJob(element, params.id) : renderList(element, params);
}

function renderList(element, { q = "", status = "", page = "" }) {
  const list = h("div", { class: "cluster-jobs" });
  let stop = watch(list, { q, status, page });
  let debounceTimer = 0;
  function search() {
    const query = { q: input.value, status: select.value };
    replaceUrl(href(["jobs"], query));
    stop();
    stop = watch(list, query);
  }
  function oninput() {
    clearTimeout(debounceTimer);
    debounceTimer = setTimeout(search, DEBOUNCE_MS);
  }
  const label = "Search by job ID or flow";
  const field = { type: "search", value: q, placeholder: label, "aria-label": label, oninput };
  const input = h("input", { ...field, autocomplete: "off" });
  const select = h(
    "select",
    { "aria-label": "Status", onchange: search },
    h("option", { value: "" }, "Any status"),
    STATUSES.map((name) => h("option", { selected: name === status }, name)),
  );
  fill(element, panel("Jobs", h("div", { class: "cluster-search" }, input, select), list));
  return () => {
    clearTimeout(debounceTimer);
    stop();
  };
}

// Keeps the list up to date until the returned function is called. A late response is dropped.
function watch(list, query) {
  let isActive = true;
  async function update() {
    const response = await get("cluster/jobs", query);
    if (isActive) showList(list, response, query);
  }
  const stop = poll(update, query.q ? SEARCH_POLL_S : POLL_S, (error) => {
    if (isActive) showError(list, error);
  });
  return () => {
    isActive = false;
    stop();
  };
}

function showList(list, { jobs, has_more: hasMore }, query) {
  const page = Number(query.page || 1);
  const emptyText = query.q || query.status || page > 1 ? "No job matches." : "No jobs yet.";
  const rows = storeTable("List of jobs", COLUMNS, jobs.map(rowOf), emptyText);
  const pageHref = (number) => href(["jobs"], { ...query, page: number > 1 ? number : null });
  const newer = page > 1 ? pageHref(page - 1) : null;
  const older = hasMore ? pageHref(page + 1) : null;
  fill(list, rows, pager(newer, older, ["Newer", "Older"]));
}

function rowOf(job) {
  return [
    link(href(["jobs", job.id]), h("code", {}, job.id)),
    job.flow,
    badge(job.status),
    h("div", {}, progress(job)),
    relativeTime(job.accepted_at),
    elapsedTime(job),
    shortened(job.error, ROW_ERROR_MAX),
  ];
}
