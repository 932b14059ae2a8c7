// Shows the sections of the Actors view that only some systems have.
//
// Each section shows one kind of the system's *parts*, such as its engines or its Raft members.

import { find } from "./dom.js";
import { Flows } from "./flows.js";
import { showJobs, showMesh, showNodes, showRaft } from "./part_tables.js";

// The sections, by the ID of their element. `name` appears in the note about absent sections.
const SECTIONS = {
  flows: { name: "flows", isPresent: (parts) => parts.flows?.length > 0 },
  jobs: { name: "jobs", isPresent: (parts) => parts.jobs?.length > 0 },
  mesh: { name: "a mesh", isPresent: (parts) => parts.mesh?.length > 0 },
  raft: { name: "Raft groups", isPresent: (parts) => parts.raft?.length > 0 },
  nodes: {
    name: "other nodes",
    isPresent: (parts) => parts.nodes?.length > 1 || parts.links?.length > 0,
  },
};

export class Sections {
  constructor() {
    this.flows = new Flows(body("flows")); // Only this section has state: the selected flow.
  }

  // Shows the parts that have changed. `parts` has all of them.
  show(parts, changed) {
    if (changed.flows) this.flows.show(changed.flows);
    if (changed.jobs) showJobs(body("jobs"), changed.jobs);
    if (changed.mesh) showMesh(body("mesh"), changed.mesh);
    if (changed.raft) showRaft(body("raft"), changed.raft);
    if (changed.nodes || changed.links) showNodes(body("nodes"), parts.nodes, parts.links);
    if (!parts.flows) return; // The first news names the system, but has no other part yet.
    const absent = [];
    for (const [id, { name, isPresent }] of Object.entries(SECTIONS)) {
      find(id).hidden = !isPresent(parts);
      if (find(id).hidden) absent.push(name);
    }
    find("absent").textContent = absent.length ? `Not in this system: ${absent.join(", ")}.` : "";
  }
}

function body(id) {
  return find(id).querySelector(".body");
}
