// The Schedules view, which lists the schedules of a store with their last and next runs.
//
// A *declared* schedule is part of an engine's code, and a *stored* one was created at run time.

import { h } from "../dom.js";
import { count, dateTime } from "../format.js";
import { href, replaceUrl } from "../router.js";
import { numeric } from "../tables.js";
import { badge, link, pager, panel, relativeTime } from "../widgets.js";
import { jobBadge, jobHref, jobsHref, searchField, storeTable } from "./elements.js";
import { PolledRegion } from "./polled_region.js";

export const title = "Schedules";
export const routes = ["/store/schedules"];

const COLUMNS = [
  "Schedule",
  "Kind",
  "Flow",
  "When",
  "Last run",
  "Last job",
  "Next run",
  numeric("Missed"),
];

const schedulesHref = (query) => href(["store", "schedules"], query);

export function render(element, { prefix, after }) {
  const body = h("div");
  function content({ schedules, next }) {
    const emptyText = prefix ? "No name matches." : "The store has no schedules.";
    const firstPage = after ? schedulesHref({ prefix }) : null;
    const nextPage = next === null ? null : schedulesHref({ prefix, after: next });
    return [
      storeTable(title, COLUMNS, schedules.map(rowOf), emptyText),
      pager(firstPage, nextPage, ["First page", "Next"]),
    ];
  }
  const region = new PolledRegion(body, "schedules", content);
  region.start({ prefix, after });
  const search = searchField("Name begins with", prefix, (text) => {
    prefix = text;
    after = null;
    replaceUrl(schedulesHref({ prefix }));
    region.start({ prefix });
  });
  element.append(panel(title, search, body));
  return () => region.stop();
}

function rowOf(schedule) {
  const whyInactive = schedule.stored
    ? "no running engine has its flow"
    : "no running engine has it";
  return [
    h("b", {}, schedule.name),
    schedule.stored ? "stored" : "declared",
    link(jobsHref({ flow: schedule.flow }), schedule.flow),
    h(
      "span",
      {},
      h("code", {}, schedule.expression),
      " ",
      h("span", { class: "quiet" }, schedule.tz),
    ),
    timeOf(schedule.last_at) ?? "never",
    lastJobLink(schedule),
    schedule.active ? timeOf(schedule.next_at) : badge(whyInactive, "warn"),
    count(schedule.missed),
  ];
}

function lastJobLink({ last_job: id, last_status: status }) {
  return status ? link(jobHref(id), jobBadge({ status })) : null;
}

function timeOf(seconds) {
  if (seconds === null) return null;
  return h(
    "span",
    {},
    dateTime(seconds),
    " ",
    h("span", { class: "quiet" }, relativeTime(seconds)),
  );
}
