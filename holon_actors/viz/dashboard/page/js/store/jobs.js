// The list of durable jobs.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { remember } from "../router.js";
import { badge, link, pager, panel, when } from "../widgets.js";
import { count, duration } from "../words.js";
import { adviceFor } from "./advice.js";
import { renderJob } from "./job.js";
import { Live } from "./live.js";
import {
  atLeast,
  choice,
  jobBadge,
  jobLink,
  jobsHref,
  keyLink,
  progressOf,
  quiet,
  rowsOf,
  searchField,
  tagLinks,
} from "./parts.js";
import { filtersIn, Selection } from "./selection.js";

export const title = "Durable jobs";
export const routes = ["/store/jobs", "/store/jobs/:id"];

const STATUSES = ["queued", "running", "waiting", "paused", "done", "failed", "cancelled"];

export function render(element, params, facts) {
  if (params.route === routes[1]) return renderJob(element, params);
  const { prefix, status, flow, key, tag, after } = params;
  const query = { prefix, status, flow, key, tag, after };
  const body = h("div");
  const live = new Live(body, "jobs", (data) => paint(data, query, facts.durable, selection));
  const selection = new Selection(
    query,
    () => live.repaint(),
    () => live.start(),
  );
  function search(change) {
    Object.assign(query, change, { after: null });
    selection.clear();
    remember(jobsHref(query));
    live.start({ ...query });
  }
  const options = [["", "All flows"], ...(flow ? [[flow, flow]] : [])];
  const flows = choice("Flow", options, flow, (chosen) => search({ flow: chosen }));
  const select = flows.firstChild;
  select.addEventListener("focus", () => addFlows(select));
  addFlows(select);
  const ids = searchField("Job ID begins with", prefix, (text) => search({ prefix: text }));
  const keys = searchField("Key", key, (text) => search({ key: text }));
  const tags = searchField("Tag", tag, (text) => search({ tag: text }));
  const fields = h("div", { class: "store-filters" }, ids, flows, keys, tags);
  element.append(panel(title, fields, selection.status, body));
  live.start({ ...query });
  return () => live.stop();
}

async function addFlows(select) {
  const { flows = [] } = await get("store/flows").catch(() => ({}));
  const known = new Set([...select.options].map((option) => option.value));
  for (const name of flows) if (!known.has(name)) select.add(new Option(name, name));
}

function paint({ jobs, next, is_partial: isPartial, store }, query, summary, selection) {
  const columns = columnsFor(jobs, selection, summary?.suspended ?? []);
  const names = columns.map(({ name, isNumber }) => [name, isNumber]);
  const rows = jobs.map((job) => columns.map(({ cell }) => cell(job)));
  const isFiltered = Object.keys(filtersIn(query)).length || query.after;
  const empty = isFiltered ? "No job matches." : "The store has no jobs.";
  const first = query.after && jobsHref({ ...query, after: null });
  const later = next && jobsHref({ ...query, after: next });
  return [
    statuses(query, summary),
    control.allowed && selection.toolbar(jobs),
    rowsOf(title, names, rows, isPartial ? "No job matches so far." : empty),
    isPartial && quiet("Not all jobs have been searched. Continue, or narrow the search."),
    pager(first, later, ["First page", isPartial ? "Continue the search" : "Next"]),
    h("p", { class: "quiet store-name" }, `${query.prefix ? "By ID" : "Newest first"} · ${store}`),
  ];
}

// A column is left out if no job on the page has a value for it.
function columnsFor(jobs, selection, suspended) {
  const columns = [
    control.allowed && { name: "Select", cell: (job) => selection.checkbox(job) },
    { name: "Job", cell: (job) => jobLink(job.id) },
    { name: "Flow", cell: (job) => flowOf(job, suspended) },
    jobs.some((job) => job.key) && { name: "Key", cell: (job) => keyLink(job.key) },
    jobs.some((job) => job.tags.length) && { name: "Tags", cell: (job) => tagLinks(job.tags) },
    { name: "Status", cell: jobBadge },
    jobs.some((job) => job.progress) && { name: "Progress", cell: progressOf },
    { name: "Steps", isNumber: true, cell: (job) => count(job.steps_done) },
    { name: "Submitted", cell: (job) => when(job.created_at) },
    { name: "Took", isNumber: true, cell: tookOf },
    { name: "Error", cell: problemOf },
  ];
  return columns.filter(Boolean);
}

function flowOf({ flow, status }, suspended) {
  const isHeld = status === "queued" && suspended.includes(flow);
  return isHeld ? h("span", {}, flow, " ", badge("suspended", "warn")) : flow;
}

function tookOf({ stopped_at: stoppedAt, created_at: createdAt, reason }) {
  return stoppedAt && !reason ? duration(Math.max(0, stoppedAt - createdAt)) : "";
}

function problemOf(job) {
  if (!job.reason) return job.status === "failed" ? h("span", { class: "bad" }, job.error) : "";
  return h("div", {}, h("b", {}, job.reason), `: ${job.error}`, quiet(adviceFor(job.reason)));
}

// The numbers are those of the whole store, so they are left out during a search.
function statuses(query, summary) {
  const counts = query.prefix || query.flow || query.key || query.tag ? null : summary?.counts;
  const links = ["", ...STATUSES].map((status) => {
    const number = counts && status ? ` ${atLeast(counts[status], summary.count_max)}` : "";
    const made = link(jobsHref({ ...query, status, after: null }), status || "all", number);
    if (status === (query.status ?? "")) made.setAttribute("aria-current", "true");
    return made;
  });
  return h("nav", { class: "store-tabs", "aria-label": "Status" }, links);
}
