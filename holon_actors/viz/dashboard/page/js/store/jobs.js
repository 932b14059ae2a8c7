// The list of durable jobs.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { remember } from "../router.js";
import { badge, link, pager, panel, when } from "../widgets.js";
import { count, duration } from "../format.js";
import { Commands } from "./commands.js";
import { renderJob } from "./job.js";
import { Live } from "./polled_region.js";
import {
  atLeast,
  choice,
  jobBadge,
  jobLink,
  jobsHref,
  keyLink,
  oneLine,
  progressOf,
  quiet,
  rowsOf,
  searchField,
  tagLinks,
  timeField,
} from "./elements.js";
import { filtersIn, Selection } from "./selection.js";

export const title = "Durable jobs";
export const routes = ["/store/jobs", "/store/jobs/:id"];

const STATUSES = ["queued", "running", "waiting", "paused", "done", "failed", "cancelled"];

export function render(element, params, facts) {
  if (params.route === routes[1]) return renderJob(element, params);
  const { prefix, flow, key, tag, error, after } = params;
  const query = { ...filtersIn(params), after };
  const body = h("div", { class: "store-lines" });
  const live = new Live(body, "jobs", (data) => [
    statuses(query, facts.durable, flowButton()),
    ...paint(data, query, facts.durable, selection),
  ]);
  const selection = new Selection(
    query,
    () => live.repaint(),
    () => live.start(),
  );
  const commands = new Commands(() => live.start(), selection.status);
  function flowButton() {
    const suspended = facts.durable?.suspended ?? [];
    return query.flow ? commands.forFlow(query.flow, suspended.includes(query.flow)) : null;
  }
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
  const errors = searchField("Error contains", error, (text) => search({ error: text }));
  const fields = h("div", { class: "store-filters" }, ids, flows, keys, tags, errors);
  const times = h(
    "div",
    { class: "store-filters store-times" },
    timeField("Finished since", query.finished_since, (time) => search({ finished_since: time })),
    timeField("Finished before", query.finished_until, (time) => search({ finished_until: time })),
  );
  element.append(panel(title, fields, times, selection.status, body));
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
    query.cause &&
      quiet("Only the jobs of one cause. ", link(jobsHref({ flow: query.flow }), "Show all")),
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
    { name: "Job", cell: (job) => oneLine(jobLink(job.id)) },
    { name: "Flow", cell: (job) => flowOf(job, suspended) },
    jobs.some((job) => job.key) && { name: "Key", cell: (job) => oneLine(keyLink(job.key)) },
    jobs.some((job) => job.tags.length) && {
      name: "Tags",
      cell: (job) => oneLine(tagLinks(job.tags)),
    },
    { name: "Status", cell: jobBadge },
    jobs.some((job) => job.retry_at) && { name: "Retry", cell: (job) => when(job.retry_at) },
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
  if (job.reason) return oneLine([h("b", {}, job.reason), `: ${job.error}`]);
  return job.status === "failed" ? oneLine(job.error, "bad") : oneLine(job.last_error);
}

// The numbers are those of the whole store, so they are left out during a search.
function statuses(query, summary, flowButton) {
  const search = filtersIn({ ...query, status: null, retrying: null });
  const counts = Object.keys(search).length ? null : summary?.counts;
  function tab(text, filter, isCurrent) {
    const element = link(jobsHref({ ...search, ...filter }), text);
    if (isCurrent) element.setAttribute("aria-current", "true");
    return element;
  }
  const tabs = STATUSES.map((status) => {
    const number = counts ? ` ${atLeast(counts[status], summary.count_max)}` : "";
    return tab(status + number, { status }, status === query.status);
  });
  return h(
    "nav",
    { class: "store-tabs", "aria-label": "Status" },
    tab("all", {}, !query.status && !query.retrying),
    tabs,
    tab("retrying", { retrying: "true" }, query.retrying),
    flowButton,
  );
}
