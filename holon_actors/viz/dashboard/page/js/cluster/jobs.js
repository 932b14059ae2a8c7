// The jobs of a coordinator: a list with a search, and one job.

import { get, poll } from "../api.js";
import { fill, h } from "../dom.js";
import { href, remember } from "../router.js";
import { table } from "../tables.js";
import { badge, link, pager, panel, showError, when } from "../widgets.js";
import { count } from "../format.js";
import { progress, renderJob, timeOf } from "./job.js";

const STATUSES = ["running", "done", "failed", "cancelled"];
const RECENT_S = 300;
const TYPING_MS = 200;
const COLUMNS = [["Job"], ["Flow"], ["Status"], ["Items"], ["Started"], ["Time", true], ["Error"]];

export const title = "Jobs";
export const routes = ["/jobs", "/jobs/:id"];

export function isAvailable(facts) {
  return Boolean(facts.cluster);
}

export function alerts(facts) {
  return (facts.cluster?.failed ?? [])
    .filter((job) => Date.now() / 1e3 - job.finished_at < RECENT_S)
    .map((job) => ({
      level: "warn",
      title: `Job ${job.id} (${job.flow}) failed`,
      text: job.error.slice(0, 300),
      href: href(["jobs", job.id]),
    }));
}

export function render(element, params) {
  return params.route === "/jobs/:id" ? renderJob(element, params.id) : renderList(element, params);
}

function renderList(element, { q = "", status = "", page = "" }) {
  const list = h("div", { class: "cluster-jobs" });
  let stop = watch(list, { q, status, page });
  let typing = 0;
  function search() {
    const query = { q: text.value, status: choice.value };
    remember(href(["jobs"], query));
    stop();
    stop = watch(list, query);
  }
  function oninput() {
    clearTimeout(typing);
    typing = setTimeout(search, TYPING_MS);
  }
  const label = "Search by job ID or flow";
  const field = { type: "search", value: q, placeholder: label, "aria-label": label, oninput };
  const text = h("input", { ...field, autocomplete: "off" });
  const choice = h(
    "select",
    { "aria-label": "Status", onchange: search },
    h("option", { value: "" }, "Any status"),
    STATUSES.map((each) => h("option", { selected: each === status }, each)),
  );
  fill(element, panel("Jobs", h("div", { class: "cluster-search" }, text, choice), list));
  return () => {
    clearTimeout(typing);
    stop();
  };
}

// Keeps the list up to date until the returned function is called. A late response is dropped.
function watch(list, query) {
  let current = true;
  async function update() {
    const found = await get("cluster/jobs", query);
    if (current) showList(list, found, query);
  }
  const stop = poll(update, query.q ? 5 : 1.5, (error) => current && showError(list, error));
  return () => {
    current = false;
    stop();
  };
}

function showList(list, { jobs, has_more, searched }, query) {
  const rows = h("div", {});
  const page = Number(query.page || 1);
  const none = query.q || query.status || page > 1 ? "No job matches." : "No jobs yet.";
  if (jobs.length) table(rows, "List of jobs", COLUMNS, jobs.map(rowOf));
  else fill(rows, h("p", { class: "quiet" }, none));
  const to = (number) => href(["jobs"], { ...query, page: number > 1 ? number : null });
  const limit = `The coordinator runs an earlier release: only its newest ${count(searched)} jobs are listed.`;
  fill(
    list,
    rows,
    pager(page > 1 && to(page - 1), has_more && to(page + 1), ["Newer", "Older"]),
    searched ? h("p", { class: "quiet" }, limit) : null,
  );
}

function rowOf(job) {
  return [
    link(href(["jobs", job.id]), h("code", {}, job.id)),
    job.flow,
    badge(job.status),
    progress(job),
    when(job.accepted_at),
    timeOf(job),
    job.error.slice(0, 200),
  ];
}
