// Provides what all pages of the Keys view need to show a *survey*, which is what the running hosts
// and callers of keyed actors report. keyed_api.py explains the responses.

import { get, poll } from "../api.js";
import { h } from "../dom.js";
import { href, navigate } from "../router.js";
import { panel, quiet } from "../widgets.js";
import { hostName } from "./tables.js";

const POLL_S = 2;
const KEY_LENGTH_MAX = 512;

// Passes each new survey to `show`, at the pace that the server asks for. If there is none, as when
// no host runs, it passes one that has only an `error`. Returns a function that stops that.
export function followSurvey(route, query, show) {
  let pauseSeconds = POLL_S;
  async function update() {
    const survey = await get(`keyed/${route}`, query);
    pauseSeconds = survey.pause_s;
    show(survey);
  }
  const showError = (error) => show({ names: [], silent: [], error: error.message });
  return poll(update, () => pauseSeconds, showError);
}

export function silentNotes({ silent }) {
  if (!silent.length) return null;
  const notes = silent.map((member) => quiet(hostName(member), ` is missing, as ${member.reason}`));
  return panel("Nodes that have not replied", null, notes);
}

export function unknownNameNote({ silent, error }) {
  if (error) return quiet(`No host has reported: ${error}`);
  const members = silent.length ? "No member that has replied" : "No member";
  return quiet(`${members} hosts or calls keyed actors of this name.`);
}

export function lookUpForm(name) {
  const input = h("input", {
    type: "search",
    placeholder: "Key",
    required: true,
    oninput: () => input.setCustomValidity(""),
    autocomplete: "off",
    spellcheck: "false",
    "aria-label": `Key of ${name}`,
  });
  function onsubmit(event) {
    event.preventDefault();
    const isValid = [...input.value].length <= KEY_LENGTH_MAX;
    input.setCustomValidity(isValid ? "" : `A key has at most ${KEY_LENGTH_MAX} characters.`);
    if (input.reportValidity()) navigate(href(["keys", name, input.value]));
  }
  const button = h("button", { type: "submit" }, "Look up");
  return h("form", { class: "key-form", "data-key": `look up ${name}`, onsubmit }, input, button);
}
