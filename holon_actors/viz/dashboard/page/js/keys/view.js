// The Keys view, which shows all names of keyed actors, one name with its busiest keys, or one key.
// ../views.js explains the exports, and keyed_api.py the responses.

import { get, poll } from "../api.js";
import { h } from "../dom.js";
import { count, escapeControlsInLines } from "../format.js";
import { href, navigate } from "../router.js";
import { selectField } from "../store/elements.js";
import { failureNote, remindersOf, stateBlock } from "../store/entities.js";
import { patch, PolledRegion } from "../store/polled_region.js";
import { link, panel, properties, quiet } from "../widgets.js";
import { describeFailure, keyedAlerts } from "./alerts.js";
import {
  busiestTable,
  keyText,
  nameTables,
  nodeText,
  section,
  waitsTable,
} from "./tables.js";

const POLL_S = 2;
const KEY_LENGTH_MAX = 512;
const LIMITS = ["20", "50", "100"];
const PAGES = { "/keys": renderNames, "/keys/:name": renderName, "/keys/:name/:key": renderKey };

export const title = "Keys";
export const routes = Object.keys(PAGES);
export const alerts = keyedAlerts;

export function isAvailable(facts) {
  return Boolean(facts.keyed);
}

// A dashboard of a store alone opens with that store's views.
export function isFirst(facts) {
  return facts.system;
}

export function render(element, params, facts) {
  return PAGES[params.route](element, params, facts);
}

// Keeps the children of `container` up to date, at the pace that the server asks for. Returns a
// function that stops that.
function followSurvey(container, route, query, content) {
  let pauseSeconds = POLL_S;
  async function update() {
    const survey = await get(`keyed/${route}`, query);
    if (!container.isConnected) return; // The user has left, and `content` may start a poll.
    // The server paces the survey of all names itself, and the alerts share its result.
    if (route !== "names") pauseSeconds = survey.pause_s;
    patch(container, content(survey), silentNotes(survey));
  }
  function showError(error) {
    patch(container, h("p", { class: "panel bad", role: "alert" }, error.message));
  }
  return poll(update, () => pauseSeconds, showError);
}

function silentNotes({ silent }) {
  if (!silent.length) return null;
  const notes = silent.map((member) => quiet(nodeText(member), ` is missing, as ${member.reason}`));
  return panel("Nodes that have not replied", null, notes);
}

function unknownNameNote({ silent }) {
  const members = silent.length ? "No member that has replied" : "No member";
  return quiet(`${members} hosts or calls keyed actors of this name.`);
}

function renderNames(element) {
  const body = h("div", { class: "stack" });
  element.append(body);
  return followSurvey(body, "names", {}, ({ names }) => {
    if (!names.length) return panel(title, null, quiet("No member has reported keyed actors."));
    return names.map((entry) => {
      const to = href(["keys", entry.name]);
      const tools = [link(to, "Busiest keys"), lookUpForm(entry.name)];
      return panel(entry.name, tools, ...nameTables(entry));
    });
  });
}

function lookUpForm(name) {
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

function renderName(element, { name, limit = LIMITS[0] }, facts) {
  const body = h("div", { class: "stack" });
  element.append(body);
  const options = LIMITS.map((option) => [option, `Up to ${option}`]);
  const chooseLimit = (chosen) => navigate(href(["keys", name], { limit: chosen }));
  const panels = (entry, busiest) => [
    panel(name, lookUpForm(name), ...nameTables(entry)),
    panel("Busiest keys", selectField("Number of keys", options, limit, chooseLimit), busiest),
  ];
  // The hosts count messages for a second, and the facts have all else meanwhile.
  const known = facts.keyed?.names.find((entry) => entry.name === name);
  if (known) patch(body, panels(known, quiet("Counting messages.")));
  return followSurvey(body, "name", { name, limit }, (survey) => {
    const [entry] = survey.names;
    if (!entry) return panel(name, null, unknownNameNote(survey));
    return panels(entry, busiestTable(entry));
  });
}

function renderKey(element, { name, key }, facts) {
  const running = h("div", { class: "stack" });
  const stored = h("div", { class: "stack" });
  element.append(running, stored);
  const region = new PolledRegion(stored, "entity", storedPanels);
  let hasShownStored = false;
  function showStored(hosts) {
    hasShownStored = true;
    const stores = hosts.map((host) => host.stored?.store).filter(Boolean);
    if (stores.length && facts.durable?.identity && !stores.includes(facts.durable.identity)) {
      const text = `The hosts of ${name} use another store than ${facts.durable.store}.`;
      patch(stored, panel("Stored state", null, h("p", { class: "store-note is-warn" }, text)));
      return;
    }
    const note = quiet("To see stored states, start the dashboard with the hosts' --store.");
    if (facts.store) region.start({ type: name, key });
    else patch(stored, panel("Stored state", null, note));
  }
  const stop = followSurvey(running, "key", { name, key }, (survey) => {
    // A plain keyed actor has no stored state, but a stored one may have had its name.
    const isPlain = survey.names[0]?.hosts.some((host) => host.stored === null);
    const isStored = survey.names[0]?.hosts.some((host) => host.stored);
    const isDue = !hasShownStored && facts.complete;
    if (isDue && (isStored || !isPlain)) showStored(survey.names[0]?.hosts ?? []);
    const heading = [link(href(["keys", name]), name), " ", keyText(key)];
    const details = survey.key ? keyDetails(survey) : [unknownNameNote(survey)];
    return panel(heading, lookUpForm(name), ...details);
  });
  return () => {
    stop();
    region.stop();
  };
}

function keyDetails({ key: report, silent }) {
  const { host, actors, reason, waiting, failure } = report;
  const isHostSilent = silent.some((member) => member.address === host?.address);
  let absence = null;
  if (isHostSilent) absence = "unknown, as its host has not replied";
  else if (!actors.length) absence = reason ? "none" : "none; its next message starts one";
  return [
    failure ? failureOfKey(failure) : null,
    properties([
      ["Host", host ? nodeText(host) : "none"],
      ["Actor", absence],
      ["A new message would wait, as", waiting.length ? null : reason],
    ]),
    ...actors.flatMap(actorDetails),
    ...section("Waiting messages", waitsTable(report.name, waiting)),
  ];
}

function failureOfKey(failure) {
  const summary = describeFailure(failure).replace(/^./, (letter) => letter.toUpperCase());
  const error = escapeControlsInLines(failure.error);
  return h("p", { class: "store-note is-bad" }, h("b", {}, `${summary}. `), error);
}

function actorDetails(actor) {
  const pairs = [
    ["Doing", actor.doing],
    ["Unread messages", count(actor.unread)],
    ["Path", h("code", {}, actor.path)],
    ["Move", actor.is_moving ? "The key moves once this actor has stopped." : null],
  ];
  return section(`Actor on ${actor.node}`, properties(pairs));
}

function storedPanels(entity) {
  const failure = entity.failure ? failureNote(entity.failure) : null;
  const state = stateBlock(entity.state, entity.version);
  return [
    panel("Stored state", quiet(`as last saved in ${entity.store}`), failure, state),
    panel("Reminders", null, remindersOf(entity)),
  ];
}
