// The list of durable jobs.

import { get } from "../api.js";
import { h } from "../dom.js";
import { remember } from "../router.js";
import { link, pager, panel, when } from "../widgets.js";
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
  quiet,
  rowsOf,
  searchField,
} from "./parts.js";

export const title = "Durable jobs";
export const routes = ["/store/jobs", "/store/jobs/:id"];

const STATUSES = ["queued", "running", "waiting", "paused", "done", "failed", "cancelled"];
const COLUMNS = ["Job", "Flow", "Status", ["Steps", true], "Submitted", ["Took", true], "Error"];

export function render(element, params, facts) {
  if (params.route === routes[1]) return renderJob(element, params);
  const { prefix, status, flow, after } = params;
  const query = { prefix, status, flow, after };
  const body = h("div");
  const live = new Live(body, "jobs", (data) => paint(data, query, facts.durable));
  function search(change) {
    Object.assign(query, change, { after: null });
    remember(jobsHref(query));
    live.start({ ...query });
  }
  const options = [["", "All flows"], ...(flow ? [[flow, flow]] : [])];
  const flows = choice("Flow", options, flow, (chosen) => search({ flow: chosen }));
  const select = flows.firstChild;
  select.addEventListener("focus", () => addFlows(select));
  addFlows(select);
  const ids = searchField("Job ID begins with", prefix, (text) => search({ prefix: text }));
  element.append(panel(title, [ids, flows], body));
  live.start({ ...query });
  return () => live.stop();
}

async function addFlows(select) {
  const { flows = [] } = await get("store/flows").catch(() => ({}));
  const known = new Set([...select.options].map((option) => option.value));
  for (const name of flows) if (!known.has(name)) select.add(new Option(name, name));
}

function paint({ jobs, next, is_partial: isPartial, store }, query, summary) {
  const rows = jobs.map((job) => [
    jobLink(job.id),
    job.flow,
    jobBadge(job),
    count(job.steps_done),
    when(job.created_at),
    job.stopped_at && !job.reason ? duration(Math.max(0, job.stopped_at - job.created_at)) : "",
    problemOf(job),
  ]);
  const isFiltered = query.prefix || query.status || query.flow || query.after;
  const empty = isFiltered ? "No job matches." : "The store has no jobs.";
  const first = query.after && jobsHref({ ...query, after: null });
  const later = next && jobsHref({ ...query, after: next });
  return [
    statuses(query, summary),
    rowsOf(title, COLUMNS, rows, isPartial ? "No job matches so far." : empty),
    isPartial && quiet("Not all jobs with this prefix have been searched. Continue, or type more."),
    pager(first, later, ["First page", isPartial ? "Continue the search" : "Next"]),
    h("p", { class: "quiet store-name" }, `${query.prefix ? "By ID" : "Newest first"} · ${store}`),
  ];
}

function problemOf(job) {
  if (!job.reason) return job.status === "failed" ? h("span", { class: "bad" }, job.error) : "";
  return h("div", {}, h("b", {}, job.reason), `: ${job.error}`, quiet(adviceFor(job.reason)));
}

// The numbers are those of the whole store, so they are left out during a search.
function statuses(query, summary) {
  const counts = query.prefix || query.flow ? null : summary?.counts;
  const links = ["", ...STATUSES].map((status) => {
    const number = counts && status ? ` ${atLeast(counts[status], summary.count_max)}` : "";
    const made = link(jobsHref({ ...query, status, after: null }), status || "all", number);
    if (status === (query.status ?? "")) made.setAttribute("aria-current", "true");
    return made;
  });
  return h("nav", { class: "store-tabs", "aria-label": "Status" }, links);
}
