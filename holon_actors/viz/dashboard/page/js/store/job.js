// One durable job: its state, what can be done about it, and its timeline.

import { get } from "../api.js";
import { control } from "../control.js";
import { h } from "../dom.js";
import { remember } from "../router.js";
import { badge, block, dateTime, link, panel, properties, when } from "../widgets.js";
import { count, duration } from "../format.js";
import { adviceFor } from "./advice.js";
import { Commands } from "./commands.js";
import { Live, show } from "./polled_region.js";
import { OutputPanel } from "./output.js";
import { choice, jobBadge, jobHref, jobLink, jobsHref, keyLink } from "./elements.js";
import { progressOf, quiet, rowsOf, searchField, tagLinks, value } from "./elements.js";
import { Timeline } from "./timeline.js";

const LOCKED = "They are shown only with control rights, and so are progress and output.";
const FILTERS = [
  ["", "All steps"],
  ["failed", "Failed"],
  ["unfinished", "Unfinished"],
];

export function renderJob(element, { id, start, end, only, name }) {
  const query = { start, end, only, name };
  const [about, steps, events, values] = [1, 2, 3, 4].map(() => h("div"));
  const buttons = h("div", { class: "store-buttons" });
  const commands = new Commands(() => live.start());
  const timeline = new Timeline(id, query, () => live.repaint());
  function filter(change) {
    Object.assign(query, change, { start: null, end: null });
    remember(jobHref(id, query));
    live.start({ id, ...query });
  }
  const filters = [
    searchField("Step name contains", name, (text) => filter({ name: text })),
    choice("Steps to show", FILTERS, only, (chosen) => filter({ only: chosen })),
  ];
  const panels = [
    panel("Timeline", filters, steps),
    panel("Events that the job has not received", null, events),
    panel("Input and result", null, values),
  ];
  let valuesOf = null; // the status at which they were read
  function paint(data) {
    const { job } = data;
    show(buttons, commands.forJob(job, timeline.awaitedIn(data)));
    show(steps, timeline.paint(data));
    show(events, eventsOf(job));
    for (const each of panels) each.hidden = each === panels[1] && !job.events.length;
    if (valuesOf !== job.status) {
      valuesOf = job.status;
      showValues(values, id).catch(() => (valuesOf = null));
    }
    const progress = job.progress && h("p", { class: "store-job-progress" }, progressOf(job));
    return [factsOf(job, data.now), progress, ...problemOf(job)];
  }
  const live = new Live(about, "job", paint, 1).start({ id, ...query });
  for (const each of panels) each.hidden = true;
  const heading = ["Job ", h("code", { class: "store-id" }, id)];
  element.append(panel(heading, buttons, commands.status, about), ...panels);
  const output = control.allowed ? new OutputPanel(id) : null;
  if (output) panels[0].before(output.element);
  return () => {
    output?.stop();
    live.stop();
    commands.close();
  };
}

function factsOf(job, now) {
  const isFinished = job.stopped_at && job.status !== "paused";
  const took = duration(Math.max(0, (isFinished ? job.stopped_at : now) - job.created_at));
  return properties([
    ["Status", jobBadge(job)],
    ["Flow", link(jobsHref({ flow: job.flow }), job.flow)],
    ["Version", job.version],
    ["Steps done", count(job.steps_done)],
    ["Submitted", dateTime(job.created_at)],
    [isFinished ? "Took" : "Age", took],
    ["Paused", job.status === "paused" ? when(job.stopped_at) : null],
    ["Continues", when(job.wake_at)],
    ["Times out", isFinished ? null : when(job.deadline)],
    ["Expires", when(job.expires_at)],
    ["Key", keyLink(job.key)],
    ["Tags", tagLinks(job.tags)],
    ["Priority", job.priority || null],
    ["Engine", job.engine && link("#/store/engines", h("code", {}, job.engine))],
    ["Parent", job.parent && jobLink(job.parent)],
    ["Fork of", job.forked_from && jobLink(job.forked_from)],
    ["Caller", job.caller],
  ]);
}

function problemOf(job) {
  const note = (level, ...children) => h("div", { class: `store-note ${level}` }, ...children);
  const to = job.step_seq && jobHref(job.id, { start: Math.max(0, job.step_seq - 10) });
  const step = job.step ? [" at step ", to ? link(to, job.step) : job.step] : [];
  if (job.status === "paused") {
    const locked = control.allowed ? "" : " Resuming from this page needs control rights.";
    const advice = h("p", {}, h("b", {}, "What to do: "), adviceFor(job.reason), locked);
    const title = h("p", {}, h("b", {}, `Paused (${job.reason})`, step));
    return [note("is-warn", title, h("p", {}, job.error), advice)];
  }
  if (job.paused_child) {
    const title = h("p", {}, h("b", {}, "Waiting for a paused job: "), jobLink(job.paused_child));
    return [note("is-warn", title, h("p", {}, job.error))];
  }
  if (job.status === "failed") {
    const title = h("p", {}, h("b", {}, "Failed", step));
    const traceback = job.traceback ? block("Traceback of the job", job.traceback) : null;
    return [note("is-bad", title, h("p", {}, job.error)), traceback];
  }
  if (job.retry_at) {
    const title = h("p", {}, h("b", {}, "Next attempt: "), when(job.retry_at));
    return [note("is-warn", title, h("p", {}, job.last_error))];
  }
  if (job.why_queued) return [note("is-warn", `It cannot run: ${job.why_queued}.`)];
  if (job.why_held) return [note("is-warn", `It is held back: ${job.why_held}.`)];
  const gone = "Its engine has stopped responding. Another engine with this flow will continue it.";
  return job.is_engine_gone ? [note("is-warn", gone)] : [];
}

function eventsOf(job) {
  const rows = job.events.map((event, index) => [
    event.name,
    event.is_valid ? badge("stored") : badge("invalid", "bad"),
    when(event.sent_at),
    value(`Value of event ${index + 1}`, event.value),
    event.is_valid ? "" : (event.error ?? "It does not have the type that the job waits for."),
  ]);
  return rowsOf("Events", ["Name", "Status", "Sent", "Value", "Error"], rows, "");
}

async function showValues(container, id) {
  if (!control.allowed) return show(container, quiet(LOCKED));
  const { input, result, unreachable } = await get("store/values", { id });
  if (unreachable) throw new Error(unreachable);
  const parts = Object.entries({ Input: input, Result: result }).filter(([, text]) => text);
  show(
    container,
    parts.flatMap(([label, text]) => [h("h3", {}, label), block(label, text)]),
  );
}
