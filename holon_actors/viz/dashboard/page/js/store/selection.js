// Resumes, retries or cancels many durable jobs at once.
//
// A command's *target* is { ids } for the checked jobs, or { filter } for all that match. A dry run
// counts the jobs first, so that the user can confirm their number. The command then applies only
// to those jobs (see many_jobs.py).

import { control } from "../control.js";
import { h } from "../dom.js";
import { dateTime, escapeControls, plural } from "../format.js";
import { sendCommand } from "./commands.js";

// For each filter, the words that complete "the jobs that have ...".
const FILTERS = {
  prefix: (text) => `an ID that begins with "${text}"`,
  status: (text) => `the status "${text}"`,
  flow: (text) => `the flow "${text}"`,
  key: (text) => `the key "${text}"`,
  tag: (text) => `the tag "${text}"`,
  error: (text) => `an error that contains "${text}"`,
  finished_since: (time) => `finished since ${dateTime(Date.parse(time) / 1e3)}`,
  finished_until: (time) => `finished before ${dateTime(Date.parse(time) / 1e3)}`,
  retrying: (text) => (["true", "1"].includes(text) ? "a retry ahead" : "no retry ahead"),
  cause: () => "the chosen cause",
};

const VERBS = {
  resume: {
    verb: "Resume",
    doing: "Resuming",
    done: "resumed",
    effect: "The steps that stopped them run again, and the others keep their results.",
  },
  retry: {
    verb: "Retry",
    doing: "Retrying",
    done: "retried",
    effect: "Their next attempts start now.",
  },
  cancel: {
    verb: "Cancel",
    doing: "Cancelling",
    done: "cancelled",
    effect: "Their steps in flight and their child jobs are cancelled, and their cleanup runs.",
  },
};

// The IDs of the checked jobs outlast the change to another page of a list with the same filters.
const checkedIds = new Set();
let checkedFilters = "";

// The filters of a query that are set.
export function filtersIn(query) {
  const names = Object.keys(FILTERS).filter((name) => query[name]);
  return Object.fromEntries(names.map((name) => [name, query[name]]));
}

export class Selection {
  constructor(query, onChange, onDone) {
    this.query = query; // The filters of the list, which changes this object in place.
    this.onChange = onChange; // It is called when jobs have been checked or unchecked.
    this.onDone = onDone; // It is called after a command has been sent.
    this.checkedIds = checkedIds;
    if (JSON.stringify(filtersIn(query)) !== checkedFilters) checkedIds.clear();
    // The IDs of the listed jobs. It is a field because a patched checkbox keeps its old listener.
    this.idsOnPage = [];
    this.isBusy = false; // Whether a command is being counted, confirmed or sent.
    // This element reports the progress and the result of a command.
    this.status = h("p", { class: "store-status", role: "status" });
  }

  clear() {
    this.checkedIds.clear();
    this.report("");
  }

  setChecked(ids, isChecked) {
    for (const id of ids) {
      if (isChecked) this.checkedIds.add(id);
      else this.checkedIds.delete(id);
    }
    checkedFilters = JSON.stringify(filtersIn(this.query));
    this.onChange();
  }

  checkbox({ id }) {
    const onchange = ({ target }) => this.setChecked([id], target.checked);
    const named = { "aria-label": `Select ${id}`, "data-key": `select ${id}` };
    return h("input", { type: "checkbox", checked: this.checkedIds.has(id), onchange, ...named });
  }

  toolbar(jobs) {
    this.idsOnPage = jobs.map((job) => job.id);
    const checked = jobs.length > 0 && this.idsOnPage.every((id) => this.checkedIds.has(id));
    const onchange = ({ target }) => this.setChecked(this.idsOnPage, target.checked);
    const page = h("input", { type: "checkbox", checked, onchange });
    const { size } = this.checkedIds;
    const isFiltered = Object.keys(filtersIn(this.query)).length > 0;
    const chosen = () => ({ ids: [...this.checkedIds] });
    const matching = () => ({ filter: filtersIn(this.query) });
    return h(
      "div",
      { class: "store-selection", role: "group", "aria-label": "Selection" },
      h("label", {}, page, "Select this page"),
      h("span", { class: "quiet" }, size ? `${plural(size, "job")} selected` : ""),
      this.button("resume", "selected", size > 0, chosen),
      this.button("cancel", "selected", size > 0, chosen),
      this.button("resume", "all matching", isFiltered, matching),
      this.query.retrying ? this.button("retry", "all matching", true, matching) : null,
      this.button("cancel", "all matching", isFiltered, matching),
    );
  }

  button(name, suffix, isEnabled, getTarget) {
    const text = `${VERBS[name].verb} ${suffix}`;
    const onclick = () => this.run(name, getTarget());
    const className = name === "cancel" ? "danger" : null;
    const attributes = { type: "button", class: className, disabled: !isEnabled, "data-key": text };
    return h("button", { ...attributes, onclick }, text);
  }

  // `scope` tells the user which jobs are meant. By default it is made from the target.
  async run(name, target, scope) {
    if (this.isBusy) return;
    this.isBusy = true;
    try {
      await this.confirmAndSend(name, target, scope);
    } finally {
      this.isBusy = false;
    }
  }

  async confirmAndSend(name, target, scope) {
    const { verb, doing, done, effect } = VERBS[name];
    const command = { do: `${name}_many`, ...target };
    this.report("Counting the jobs…");
    const dryRun = await sendCommand({ ...command, dry_run: true });
    if (!this.status.isConnected) return; // The user has left the view.
    if (dryRun.error) {
      this.report(dryRun.error, { isError: true });
      return;
    }
    if (!dryRun.count) {
      this.report(`None of these jobs can be ${done}.${rejectionNote(dryRun)}`);
      return;
    }
    this.report("");
    const jobs = plural(dryRun.count, "job");
    const rest = dryRun.left_out ? ` ${plural(dryRun.left_out, "newer job")} must wait.` : "";
    const text = `${scope ?? scopeOf(target, dryRun.count)} ${effect}${rest}`;
    if (!(await control.confirm(verb, jobs, text, `${verb} ${jobs}`))) return;
    this.report(`${doing} ${jobs}…`);
    const result = await sendCommand({ ...command, dry_run: false, digests: dryRun.digests });
    if (result.error) {
      this.report(result.error, { isError: true });
    } else {
      const refusals = dryRun.refused ? dryRun : result;
      const missed = dryRun.count - result.count - result.refused;
      const changed = missed > 0 ? ` ${plural(missed, "job")} had changed meanwhile.` : "";
      const summary = `${plural(result.count, "job")} ${done}.${changed}${rejectionNote(refusals)}`;
      this.report(summary, { isError: refusals.refused > 0 });
      this.checkedIds.clear();
    }
    if (this.status.isConnected) this.onDone();
  }

  report(text, { isError = false } = {}) {
    this.status.textContent = text;
    this.status.classList.toggle("bad", isError);
  }
}

function scopeOf({ ids, filter }, applicable) {
  if (ids) {
    const skipped = ids.length - applicable;
    return skipped ? `Of the ${ids.length} selected jobs, it does not apply to ${skipped}.` : "";
  }
  const parts = Object.entries(filter).map(([name, text]) => FILTERS[name](escapeControls(text)));
  return `This applies to the jobs on all pages that have ${parts.join(" and ")}.`;
}

function rejectionNote({ refused, refusal }) {
  return refused ? ` ${plural(refused, "job")} refused. The first: ${refusal}` : "";
}
