// The failed, paused and retrying jobs of a store, grouped by their cause.

import { control } from "../control.js";
import { h } from "../dom.js";
import { dateTime, link, panel, when } from "../widgets.js";
import { count, plural, visible } from "../format.js";
import { button, Commands } from "./commands.js";
import { Live } from "./polled_region.js";
import { jobLink, jobsHref, oneLine, quiet, rowsOf } from "./elements.js";
import { Selection } from "./selection.js";

export const title = "Errors";
export const routes = ["/store/errors"];

// `cause` is that of the alert which the user has clicked.
export function render(element, { cause }) {
  const body = h("div", { class: "store-lines" });
  const live = new Live(body, "errors", paint, () => (live.data?.is_complete === false ? 0.1 : 2));
  const reload = () => live.start();
  const selection = new Selection({}, reload, reload);
  const commands = new Commands(reload, selection.status);

  function paint({ groups, chart, suspended, left_out: leftOut, is_complete: isComplete }) {
    const actions = (group) =>
      h(
        "div",
        { class: "store-buttons" },
        repairButtons(group, selection),
        commands.forFlow(group.flow, suspended.includes(group.flow)),
      );
    const columns = columnsFor(groups, cause);
    if (control.allowed) columns.push({ name: "Actions", cell: actions });
    const names = columns.map(({ name, isNumber }) => [name, isNumber]);
    const rows = groups.map((group) => columns.map(({ cell }) => cell(group)));
    const empty = isComplete ? "No job has failed, is paused or is retrying." : "";
    return [
      groups.length > 0 && chartOf(chart),
      rowsOf("Errors by cause", names, rows, empty),
      leftOut > 0 && quiet(`${plural(leftOut, "smaller group")} not shown.`),
      !isComplete && quiet("Still counting…"),
    ];
  }
  element.append(panel("Errors by cause", null, selection.status, body));
  live.start({});
  return () => live.stop();
}

function columnsFor(groups, chosenCause) {
  const numbers = { Failed: "failed", Paused: "paused", Retrying: "retrying" };
  const counted = Object.entries(numbers)
    .filter(([, field]) => groups.some((group) => group[field]))
    .map(([name, field]) => ({ name, isNumber: true, cell: (group) => count(group[field]) }));
  function errorOf({ flow, cause, error }) {
    const content = cause ? link(jobsHref({ flow, cause }), error) : error;
    return oneLine(content, cause === chosenCause ? "is-chosen" : "");
  }
  return [
    ...counted,
    { name: "Flow", cell: (group) => oneLine(group.flow) },
    { name: "Error", cell: errorOf },
    { name: "First", cell: (group) => when(group.first_at) },
    { name: "Last", cell: (group) => when(group.last_at) },
    { name: "Example", cell: (group) => oneLine(jobLink(group.example)) },
  ];
}

// A group without a cause has many rare ones, which need not have the same repair.
function repairButtons({ flow, cause, error, failed, paused, retrying }, selection) {
  if (!cause) return [];
  const scope = `This applies to the jobs of ${flow} with the error "${visible(error)}".`;
  const run = (verb) => () => selection.run(verb, { filter: { flow, cause } }, scope);
  return [
    failed || paused ? button("Resume", cause, run("resume")) : null,
    retrying ? button("Retry now", cause, run("retry")) : null,
  ];
}

function chartOf({ start, bar_s: barSeconds, counts }) {
  const most = Math.max(...counts);
  const timeOf = (index) => dateTime(start + index * barSeconds).slice(0, -":00".length);
  const bars = counts.map((failures, index) =>
    h("span", {
      title: `${timeOf(index)}: ${plural(failures, "job")}`,
      style: { height: failures ? `max(2px, ${(100 * failures) / most}%)` : "0" },
    }),
  );
  const peak = `${plural(most, "job")} in ${plural(barSeconds / 60, "minute")}`;
  const label = `Failures over time. The peak is ${peak}, at ${timeOf(counts.indexOf(most))}.`;
  return h(
    "figure",
    { class: "store-chart" },
    h("figcaption", {}, label),
    h("div", { role: "img", "aria-label": "Bar chart of the failures" }, bars),
    h("p", {}, h("span", {}, timeOf(0)), h("span", {}, "now")),
  );
}
