// Resumes, retries or cancels many jobs: the checked ones, or all that match the filter.

import { control } from "../control.js";
import { h } from "../dom.js";
import { dateTime } from "../widgets.js";
import { plural, visible } from "../format.js";
import { send } from "./commands.js";

// Each filter, with the words for the jobs "that have" it.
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

// The filters of a query that are set.
export function filtersIn(query) {
  const names = Object.keys(FILTERS).filter((name) => query[name]);
  return Object.fromEntries(names.map((name) => [name, query[name]]));
}

export class Selection {
  // `query` is that of the list, and changes with it. `onChange` repaints, and `onDone` reloads.
  constructor(query, onChange, onDone) {
    Object.assign(this, { query, onChange, onDone, ids: new Set(), shown: [], isBusy: false });
    this.status = h("p", { class: "store-status", role: "status" });
  }

  clear() {
    this.ids.clear();
    this.report("");
  }

  check(ids, isChecked) {
    for (const id of ids) this.ids[isChecked ? "add" : "delete"](id);
    this.onChange();
  }

  checkbox({ id }) {
    const onchange = ({ target }) => this.check([id], target.checked);
    const named = { "aria-label": `Select ${id}`, "data-key": `select ${id}` };
    return h("input", { type: "checkbox", checked: this.ids.has(id), onchange, ...named });
  }

  toolbar(jobs) {
    this.shown = jobs.map((job) => job.id);
    const checked = jobs.length > 0 && this.shown.every((id) => this.ids.has(id));
    const onchange = ({ target }) => this.check(this.shown, target.checked);
    const page = h("input", { type: "checkbox", checked, onchange });
    const { size } = this.ids;
    const isFiltered = Object.keys(filtersIn(this.query)).length > 0;
    const chosen = () => ({ ids: [...this.ids] });
    const matching = () => ({ filter: filtersIn(this.query) });
    return h(
      "div",
      { class: "store-selection", role: "group", "aria-label": "Selection" },
      h("label", {}, page, "Select this page"),
      h("span", { class: "quiet" }, size ? `${plural(size, "job")} selected` : ""),
      this.button("resume", "selected", size, chosen),
      this.button("cancel", "selected", size, chosen),
      this.button("resume", "all matching", isFiltered, matching),
      this.query.retrying ? this.button("retry", "all matching", true, matching) : null,
      this.button("cancel", "all matching", isFiltered, matching),
    );
  }

  button(name, words, isEnabled, target) {
    const text = `${VERBS[name].verb} ${words}`;
    const onclick = () => this.run(name, target());
    const kind = name === "cancel" && "danger";
    const attributes = { type: "button", class: kind, disabled: !isEnabled, "data-key": text };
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
    const counted = await send({ ...command, dry_run: true });
    if (!this.status.isConnected) return; // the user has left the view
    if (counted.error) return this.report(counted.error, true);
    if (!counted.count) return this.report(`None of these jobs can be ${done}.${refusals(counted)}`);
    this.report("");
    const jobs = plural(counted.count, "job");
    const text = `${scope ?? scopeOf(target, counted.count)} ${effect}`;
    if (!(await control.confirm(verb, jobs, text, `${verb} ${jobs}`))) return;
    this.report(`${doing} ${jobs}…`);
    // Jobs that were submitted after the count are left alone.
    const result = await send({ ...command, dry_run: false, until: counted.now });
    if (result.error) this.report(result.error, true);
    else this.report(`${plural(result.count, "job")} ${done}.${refusals(result)}`, result.refused);
    if (!result.error) this.ids.clear();
    if (this.status.isConnected) this.onDone();
  }

  report(text, isBad = false) {
    this.status.textContent = text;
    this.status.classList.toggle("bad", Boolean(isBad));
  }
}

function scopeOf({ ids, filter }, applicable) {
  if (ids) {
    const skipped = ids.length - applicable;
    return skipped ? `Of the ${ids.length} selected jobs, it does not apply to ${skipped}.` : "";
  }
  const parts = Object.entries(filter).map(([name, text]) => FILTERS[name](visible(text)));
  return `This applies to the jobs on all pages that have ${parts.join(" and ")}.`;
}

function refusals({ refused, refusal }) {
  return refused ? ` ${plural(refused, "job")} refused. The first: ${refusal}` : "";
}
