// Jobs, mesh, Raft groups and nodes, as tables.

import { fill, h } from "./dom.js";
import { count, duration } from "./format.js";

const ROWS_MAX = 100;

export function table(container, caption, columns, rows) {
  const head = columns.map(([name, numeric]) =>
    h("th", { scope: "col", class: numeric && "number" }, name),
  );
  const body = rows.slice(0, ROWS_MAX).map((row) => {
    const cells = row.map((cell, index) =>
      h("td", { class: columns[index][1] && "number" }, cell ?? ""),
    );
    return h("tr", {}, cells);
  });
  const more =
    rows.length > ROWS_MAX
      ? h("p", { class: "quiet" }, `${count(rows.length - ROWS_MAX)} more`)
      : null;
  const made = h(
    "table",
    {},
    h("caption", { class: "hidden" }, caption),
    h("thead", {}, h("tr", {}, head)),
    h("tbody", {}, body),
  );
  const attributes = {
    class: "scroll",
    tabindex: "0",
    role: "group",
    "aria-label": caption,
    "data-key": caption,
  };
  fill(container, h("div", attributes, made), more);
}

function tag(text, good) {
  return h("span", { class: `tag ${good ? "good" : "bad"}` }, text);
}

export function showJobs(container, coordinators) {
  const answered = coordinators.filter(({ found }) => Array.isArray(found));
  const now = Date.now() / 1e3;
  const rows = answered
    .flatMap(({ found }) => found)
    .map((job) => [
      h("code", {}, job.id),
      job.flow,
      progress(job),
      duration(Math.max(0, (job.finished_at ?? now) - job.accepted_at)),
      job.retries || "",
      job.error,
    ]);
  const columns = [["Job"], ["Flow"], ["Progress"], ["Time", true], ["Retries", true], ["Error"]];
  if (rows.length) table(container, "Jobs", columns, rows);
  else
    fill(
      container,
      h("p", { class: "quiet" }, answered.length ? "No jobs yet." : "Another coordinator is the leader."),
    );
}

function progress(job) {
  if (job.status !== "running") return tag(job.status, job.status === "done");
  const text = job.total === null ? count(job.done) : `${count(job.done)} of ${count(job.total)}`;
  const value = job.total === null ? null : job.done;
  return [
    h("progress", { max: job.total || 1, value, "aria-label": `Progress of job ${job.id}` }),
    ` ${text}`,
  ];
}

export function showMesh(container, nodes) {
  const rows = nodes.flatMap(({ found }) => {
    const own = found.flows.map((flow) => [
      flow.name,
      found.instance,
      tag(found.ready ? "ok" : (found.health ?? "draining"), found.ready),
      ...measured(flow),
    ]);
    const others = found.services.flatMap((service) =>
      service.endpoints
        .filter((endpoint) => endpoint.instance !== found.instance)
        .map((endpoint, index) => [
          service.name,
          endpoint.instance,
          tag(endpoint.health, endpoint.health === "ok"),
          ...(index ? [endpoint.in_flight, "", "", "", ""] : measured(service)),
        ]),
    );
    return [...own, ...others];
  });
  const columns = [
    ["Service"],
    ["Instance"],
    ["Health"],
    ["In flight", true],
    ["Calls", true],
    ["Failed", true],
    ["p50", true],
    ["p99", true],
  ];
  table(container, "Services", columns, rows);
}

function measured(counted) {
  const times = counted.calls ? [duration(counted.p50), duration(counted.p99)] : ["", ""];
  return [counted.in_flight, count(counted.calls), counted.failed || "", ...times];
}

export function showRaft(container, members) {
  const rows = members.map(({ found }) => [
    found.group,
    tag(found.stopped ? "stopped" : found.role, !found.stopped && found.leader !== ""),
    found.leader || "none",
    found.term,
    count(found.commit_index),
    count(found.commit_index - found.applied_index),
    found.members.map((each) => memberText(each, found.last_index)).join(", "),
  ]);
  const columns = [
    ["Group"],
    ["Local role"],
    ["Leader"],
    ["Term", true],
    ["Committed", true],
    ["Unapplied", true],
    ["Members"],
  ];
  table(container, "Raft groups", columns, rows);
}

function memberText({ name, voter, match }, last) {
  const facts = [
    voter ? "" : "learner",
    match >= 0 && match < last ? `${count(last - match)} behind` : "",
  ];
  const shown = facts.filter(Boolean).join(", ");
  return shown ? `${name} (${shown})` : name;
}

export function showNodes(container, members, links) {
  const linked = new Map(links.map((link) => [link.endpoint, link]));
  const rows = members.map((member) => {
    const link = linked.get(member.address?.replace(/^\w+:\/\//, ""));
    if (link) linked.delete(link.endpoint);
    return [
      member.name,
      member.address,
      member.version ?? "unknown", // 0.1.0 does not report its version
      tag(member.state, member.state === "alive"),
      ...traffic(link),
    ];
  });
  for (const link of linked.values()) {
    rows.push([
      link.peer ?? "",
      link.endpoint,
      "",
      tag(link.state, link.state === "up"),
      ...traffic(link),
    ]);
  }
  const columns = [
    ["Node"],
    ["Address"],
    ["Version"],
    ["State"],
    ["Silent for", true],
    ["Unacknowledged", true],
    ["Asks", true],
  ];
  table(container, "Nodes", columns, rows);
}

function traffic(link) {
  return link
    ? [duration(link.silent_s), count(link.unacknowledged_messages), count(link.asks)]
    : ["", "", ""];
}
