// The Durable jobs view, which lists and searches the jobs of a store, or shows one of them.
//
// The *query* has the list's filters, and in `after` the cursor of its page. The *summary* has the
// store's numbers of jobs and its suspended flows.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { replaceUrl } from "../router.js";
import { badge, link, pager, panel, quiet, relativeTime } from "../widgets.js";
import { Commands } from "./commands.js";
import {
  atLeast,
  jobBadge,
  jobLink,
  jobsHref,
  keyLink,
  oneLine,
  progressOf,
  searchField,
  selectField,
  storeTable,
  tagLinks,
  timeField,
} from "./elements.js";
import { renderDurableJob } from "./job.js";
import { PolledRegion } from "./polled_region.js";
import { filtersIn, Selection } from "./selection.js";

export const title = "Durable jobs";
export const routes = ["/store/jobs", "/store/jobs/:id"];

const STATUSES = ["queued", "running", "waiting", "paused", "done", "failed", "cancelled"];

export function render(element, params, facts) {
  if (params.route === "/store/jobs/:id") return renderDurableJob(element, params);
  return renderList(element, params, facts);
}

function renderList(element, params, facts) {
  const query = { ...filtersIn(params), after: params.after };
  const body = h("div", { class: "store-lines" });
  const region = new PolledRegion(body, "jobs", (data) => [
    statusTabs(query, facts.durable, flowButton()),
    ...content(data, query, facts.durable, selection),
  ]);
  const selection = new Selection(
    query,
    () => region.render(),
    () => region.start(),
  );
  const commands = new Commands(() => region.start(), selection.status);
  function flowButton() {
    const suspended = facts.durable?.suspended ?? [];
    return query.flow ? commands.suspendButton(query.flow, suspended.includes(query.flow)) : null;
  }
  function search(change) {
    Object.assign(query, change, { after: null });
    selection.clear();
    replaceUrl(jobsHref(query));
    region.start({ ...query });
  }
  const fields = searchFields(params, search);
  element.append(panel(title, fields, timeFields(query, search), selection.status, body));
  region.start({ ...query });
  return () => region.stop();
}

function searchFields({ prefix, flow, key, tag, error }, search) {
  const options = [["", "All flows"]];
  if (flow) options.push([flow, flow]);
  const flows = selectField("Flow", options, flow, (chosen) => search({ flow: chosen }));
  const select = flows.firstChild;
  select.addEventListener("focus", () => loadFlowOptions(select));
  loadFlowOptions(select);
  const ids = searchField("Job ID begins with", prefix, (text) => search({ prefix: text }));
  const keys = searchField("Key", key, (text) => search({ key: text }));
  const tags = searchField("Tag", tag, (text) => search({ tag: text }));
  const errors = searchField("Error contains", error, (text) => search({ error: text }));
  return h("div", { class: "store-filters" }, ids, flows, keys, tags, errors);
}

function timeFields(query, search) {
  return h(
    "div",
    { class: "store-filters store-times" },
    timeField("Finished since", query.finished_since, (time) => search({ finished_since: time })),
    timeField("Finished before", query.finished_until, (time) => search({ finished_until: time })),
  );
}

async function loadFlowOptions(select) {
  const { flows = [] } = await get("store/flows").catch(() => ({}));
  const known = new Set([...select.options].map((option) => option.value));
  for (const name of flows) {
    if (!known.has(name)) select.add(new Option(name, name));
  }
}

function content({ jobs, next, is_partial: isPartial, store }, query, summary, selection) {
  const columns = columnsFor(jobs, selection, summary?.suspended ?? []);
  const rows = jobs.map((job) => columns.map(({ cell }) => cell(job)));
  const isFiltered = Object.keys(filtersIn(query)).length || query.after;
  const emptyText = isFiltered ? "No job matches." : "The store has no jobs.";
  const firstPage = query.after ? jobsHref({ ...query, after: null }) : null;
  const nextPage = next ? jobsHref({ ...query, after: next }) : null;
  const showAll = link(jobsHref({ flow: query.flow }), "Show all");
  return [
    query.cause ? quiet("Only the jobs of one cause. ", showAll) : null,
    control.allowed ? selection.toolbar(jobs) : null,
    storeTable(title, columns, rows, isPartial ? "No job matches so far." : emptyText),
    isPartial ? quiet("Not all jobs have been searched. Continue, or narrow the search.") : null,
    pager(firstPage, nextPage, ["First page", isPartial ? "Continue the search" : "Next"]),
    h("p", { class: "quiet store-name" }, `${query.prefix ? "By ID" : "Newest first"} · ${store}`),
  ];
}

// A column with `hasValue` is left out if that is false for every job on the page.
function columnsFor(jobs, selection, suspended) {
  const columns = [
    { name: "Job", cell: (job) => oneLine(jobLink(job.id)) },
    { name: "Flow", cell: (job) => flowOf(job, suspended) },
    { name: "Key", hasValue: (job) => job.key, cell: (job) => oneLine(keyLink(job.key)) },
    {
      name: "Tags",
      hasValue: (job) => job.tags.length,
      cell: (job) => oneLine(tagLinks(job.tags)),
    },
    { name: "Status", cell: jobBadge },
    { name: "Retry", hasValue: (job) => job.retry_at, cell: (job) => relativeTime(job.retry_at) },
    { name: "Progress", hasValue: (job) => job.progress, cell: progressOf },
    { name: "Steps", isNumber: true, cell: (job) => count(job.steps_done) },
    { name: "Submitted", cell: (job) => relativeTime(job.created_at) },
    { name: "Took", isNumber: true, cell: durationOf },
    { name: "Error", cell: problemOf },
  ];
  if (control.allowed) columns.unshift({ name: "Select", cell: (job) => selection.checkbox(job) });
  return columns.filter(({ hasValue }) => !hasValue || jobs.some(hasValue));
}

function flowOf({ flow, status }, suspended) {
  const isHeld = status === "queued" && suspended.includes(flow);
  return isHeld ? h("span", {}, flow, " ", badge("suspended", "warn")) : flow;
}

function durationOf({ stopped_at: stoppedAt, created_at: createdAt, reason }) {
  return stoppedAt && !reason ? duration(Math.max(0, stoppedAt - createdAt)) : "";
}

function problemOf(job) {
  if (job.reason) return oneLine([h("b", {}, job.reason), `: ${job.error}`]);
  return job.status === "failed" ? oneLine(job.error, "bad") : oneLine(job.last_error);
}

// The numbers are those of the whole store, so they are left out during a search.
function statusTabs(query, summary, flowButton) {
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
    tab("all", {}, !(query.status || query.retrying)),
    tabs,
    tab("retrying", { retrying: "true" }, query.retrying),
    flowButton,
  );
}
