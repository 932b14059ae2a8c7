// Shows the tables of jobs, mesh services, Raft groups and nodes in the Actors view.
//
// A *part* of a system, such as a coordinator, a mesh node or a Raft member, is an actor that
// describes itself. The server sends its `path`, and its description in `found`.

import { fill, h } from "./dom.js";
import { count, duration, nowSeconds } from "./format.js";
import { numeric, showTable } from "./tables.js";
import { quiet } from "./widgets.js";

function tag(text, isGood) {
  return h("span", { class: `tag ${isGood ? "good" : "bad"}` }, text);
}

export function showJobs(container, coordinators) {
  // Only the leading coordinator replies with a list of jobs.
  const jobLists = coordinators.map(({ found: reply }) => reply).filter(Array.isArray);
  const now = nowSeconds();
  const rows = jobLists
    .flat()
    .map((job) => [
      h("code", {}, job.id),
      job.flow,
      progress(job),
      duration(Math.max(0, (job.finished_at ?? now) - job.accepted_at)),
      job.retries || "",
      job.error,
    ]);
  const columns = ["Job", "Flow", "Progress", numeric("Time"), numeric("Retries"), "Error"];
  if (rows.length) showTable(container, "Jobs", columns, rows);
  else if (jobLists.length) fill(container, quiet("No jobs yet."));
  else fill(container, quiet("Another coordinator is the leader."));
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
  const rows = nodes.flatMap(({ found: node }) => [
    ...node.flows.map((flow) => localFlowRow(node, flow)),
    ...node.services.flatMap((service) => remoteServiceRows(node, service)),
  ]);
  const columns = [
    "Service",
    "Instance",
    "Health",
    numeric("In flight"),
    numeric("Calls"),
    numeric("Failed"),
    numeric("p50"),
    numeric("p99"),
  ];
  showTable(container, "Services", columns, rows);
}

function localFlowRow(node, flow) {
  const health = node.ready ? "ok" : (node.health ?? "draining");
  return [flow.name, node.instance, tag(health, node.ready), ...callCells(flow)];
}

function remoteServiceRows(node, service) {
  const endpoints = service.endpoints.filter((endpoint) => endpoint.instance !== node.instance);
  return endpoints.map((endpoint, index) => {
    const health = tag(endpoint.health, endpoint.health === "ok");
    // Calls are counted for the whole service, so only its first row shows them.
    const calls = index === 0 ? callCells(service) : [endpoint.in_flight, "", "", "", ""];
    return [service.name, endpoint.instance, health, ...calls];
  });
}

function callCells(stats) {
  const times = stats.calls ? [duration(stats.p50), duration(stats.p99)] : ["", ""];
  return [stats.in_flight, count(stats.calls), stats.failed || "", ...times];
}

export function showRaft(container, members) {
  const rows = members.map(({ found: local }) => {
    const isHealthy = !local.stopped && local.leader !== "";
    return [
      local.group,
      tag(local.stopped ? "stopped" : local.role, isHealthy),
      local.leader || "none",
      local.term,
      count(local.commit_index),
      count(local.commit_index - local.applied_index),
      local.members.map((member) => memberText(member, local.last_index)).join(", "),
    ];
  });
  const columns = [
    "Group",
    "Local role",
    "Leader",
    numeric("Term"),
    numeric("Committed"),
    numeric("Unapplied"),
    "Members",
  ];
  showTable(container, "Raft groups", columns, rows);
}

// `match` is the last index of the log that the member has, or negative if that is not known.
function memberText({ name, voter, match }, lastIndex) {
  const notes = [];
  if (!voter) notes.push("learner");
  if (match >= 0 && match < lastIndex) notes.push(`${count(lastIndex - match)} behind`);
  return notes.length ? `${name} (${notes.join(", ")})` : name;
}

// Lists the cluster's members with the link to each, and then the links to all other nodes.
export function showNodes(container, members, links) {
  const unlistedLinks = new Map(links.map((link) => [link.endpoint, link]));
  const rows = members.map((member) => {
    const endpoint = member.address?.replace(/^\w+:\/\//, "");
    const link = unlistedLinks.get(endpoint);
    if (link) unlistedLinks.delete(link.endpoint);
    return [
      member.voter === false ? `${member.name} (non-voter)` : member.name,
      member.address,
      member.version ?? "unknown",
      tag(member.state, member.state === "alive"),
      ...linkCells(link),
    ];
  });
  for (const link of unlistedLinks.values()) {
    rows.push([
      link.peer ?? "",
      link.endpoint,
      "",
      tag(link.state, link.state === "up"),
      ...linkCells(link),
    ]);
  }
  const columns = [
    "Node",
    "Address",
    "Version",
    "State",
    numeric("Silent for"),
    numeric("Unacknowledged"),
    numeric("Asks"),
  ];
  showTable(container, "Nodes", columns, rows);
}

function linkCells(link) {
  if (!link) return ["", "", ""];
  return [duration(link.silent_s), count(link.unacknowledged_messages), count(link.asks)];
}
