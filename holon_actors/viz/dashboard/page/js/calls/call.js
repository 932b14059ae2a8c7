// One call: the line that raised, its trace as a waterfall, its traceback and its input.

import { get } from "../api.js";
import { control } from "../control.js";
import { fill, h } from "../dom.js";
import { href } from "../router.js";
import { traceback } from "../traceback.js";
import { badge, block, dateTime, link, panel, properties, showError } from "../widgets.js";
import { duration, place } from "../format.js";

export function showCall(element, { flow, n, engine }, facts) {
  const body = h("div", { class: "stack" });
  const crumbs = [link("#/flows", "Flows"), " / ", link(href(["flows", flow]), flow)];
  element.append(h("h2", { class: "crumbs" }, crumbs, ` / call ${n}`), body);
  get("call", { flow, n, engine }).then(
    (call) => fill(body, summary(call, facts), trace(call), traceback(call.traceback), input(call)),
    (error) => showError(body, error),
  );
}

function summary(call, facts) {
  const { raised, job } = call;
  return panel(
    call.error || "Slow call",
    badge(call.error ? "failed" : "succeeded"),
    properties([
      ["Finished", dateTime(Date.now() / 1e3 - call.age_s)],
      ["Duration", duration(call.took_s)],
      ["Process", facts.processes.length > 1 ? call.process : null],
      ["Job", job && facts.store ? link(href(["store", "jobs", job]), job) : job],
      ["Raised at", raised && `${place(raised.file)}:${raised.line} in ${raised.function}`],
    ]),
    raised?.code ? h("p", { class: "raised" }, h("code", {}, raised.code)) : null,
  );
}

function trace(call) {
  const status = call.error ? "failed" : "succeeded";
  const whole = { name: call.flow, start: 0, duration: call.took_s, status, attempt: 1 };
  const roots = call.spans.filter((span) => span.parent === null);
  // The time before the flow began is that in the queue.
  const began = Math.min(...roots.map((span) => span.start));
  const hasRoot = !call.job && roots.length > 0;
  const queued = { name: "(queued)", start: 0, duration: began, status: "queued", attempt: 1 };
  const first = hasRoot ? (began > 0.02 * call.took_s ? [[queued, 0]] : []) : [[whole, 0]];
  const rows = [...first, ...inOrder(call.spans, hasRoot ? 0 : 1)];
  const end = Math.max(1e-9, call.took_s, ...rows.map(([span]) => span.start + span.duration));
  const note = "This call was not in the sample of traced calls, so only its total time is known.";
  return panel(
    "Trace",
    null,
    h("ol", { class: "waterfall" }, rows.map(([span, depth]) => bar(span, depth, end))),
    call.traced ? null : h("p", { class: "quiet" }, note),
    call.spans.length < 200 ? null : h("p", { class: "quiet" }, "Further spans were not kept."),
  );
}

// Each span with its depth, below its parent.
function inOrder(spans, depth) {
  const known = new Set(spans.map((span) => span.id));
  const sorted = spans.toSorted((a, b) => a.start - b.start);
  const below = (parent, level) =>
    sorted
      .filter((span) => (known.has(span.parent) ? span.parent : null) === parent)
      .flatMap((span) => [[span, level], ...below(span.id, level + 1)]);
  return below(null, depth);
}

function bar(span, depth, end) {
  const share = (seconds) => `${(100 * Math.max(0, seconds)) / end}%`;
  const extent = { left: share(span.start), width: share(span.duration) };
  return h(
    "li",
    { class: span.status, title: span.error },
    h(
      "span",
      { class: "name", style: { "padding-left": `${Math.min(depth, 8) * 14}px` } },
      span.name,
      span.attempt > 1 ? badge(`attempt ${span.attempt}`) : null,
      span.status === "failed" ? badge("failed") : null,
    ),
    h("span", { class: "track" }, h("span", { class: "span", style: extent })),
    h("span", { class: "took" }, duration(Math.max(0, span.duration))),
  );
}

function input(call) {
  if (call.input) return panel("Input", null, block("Input", call.input));
  const text = control.allowed
    ? "The input was not kept."
    : "Inputs are shown only with control rights.";
  return panel("Input", null, h("p", { class: "quiet" }, text));
}
