// Passes the news on to what shows them.

import { Actors } from "./actors.js";
import { freeze, get, isFrozen, poll } from "./api.js";
import { showFindings } from "./alert_panel.js";
import { control } from "./control.js";
import { Detail } from "./actor_detail.js";
import { find, h } from "./dom.js";
import { worstFirst } from "./alerts.js";
import { Lines, line } from "./lines.js";
import { follow } from "./news.js";
import { OtherProcesses } from "./other_processes.js";
import { ACTOR, showProcesses } from "./process.js";
import { Router, decoded, go } from "./router.js";
import { Sections } from "./sections.js";
import { themeButton } from "./theme.js";
import { Tiles } from "./tiles.js";
import { Tree } from "./tree.js";
import { VIEWS } from "./views.js";
import { clock, count, duration } from "./format.js";

const STATES = {
  live: "live",
  wait: "connecting",
  blocked: "event loop blocked",
  away: "not responding",
  silent: "no updates: the event loop may be blocked",
  lost: "connection lost",
  frozen: "frozen",
};
const LEVELS = { DEBUG: 10, INFO: 20, WARNING: 30, ERROR: 40, CRITICAL: 50 };

const narrow = matchMedia("(width < 1100px)"); // as in layout.css

const actors = new Actors();
const parts = {};
const facts = { parts };
const router = new Router(VIEWS, facts);
const others = new OtherProcesses(facts);
let news = null;
let trouble = null;
let upSince = 0;

const tiles = new Tiles(find("tiles"));
const detail = new Detail(find("about"), control);
const tree = new Tree(find("tree"), actors, (row, clicked) => {
  detail.show(row.path);
  if (clicked && narrow.matches) find("detail").scrollIntoView();
});
const sections = new Sections();
const events = new Lines(find("event-lines"), eventLine);
const log = new Lines(find("log-lines"), logLine);

function take(news) {
  if (news.actors) {
    actors.take(news.actors);
    const isFirst = facts.hasActors === undefined;
    if (isFirst) {
      facts.hasActors = actors.hasApplicationActors();
      router.update();
    }
    tiles.show(actors, news.actors);
    tree.update();
    if (isFirst && ACTOR && location.hash === "#/actors") open(ACTOR);
    const shown = actors.rows.size;
    find("partial").textContent =
      actors.total > shown
        ? `Showing ${count(shown)} of ${count(actors.total)} actors: the first ones, and those with messages.`
        : "";
  }
  if (news.events) addEvents(news.events, news.anew);
  if (news.log) log.add(news.log, news.anew);
  if (news.parts) {
    Object.assign(parts, news.parts);
    if (news.parts.system) upSince = Date.now() / 1e3 - news.parts.system.uptime;
    sections.show(parts, news.parts);
    router.update();
  }
  trouble = news.trouble;
  if (trouble) showState(trouble.kind === "blocked" ? "blocked" : "away");
  attend();
}

async function readFacts() {
  try {
    Object.assign(facts, await get("facts"));
  } catch {
    if (!news) showState("lost");
    return;
  }
  if (facts.system) news ??= follow(take, showState);
  if (!news) showState(isFrozen() ? "frozen" : "live");
  showProcesses(facts.processes);
  await control.checked;
  router.update();
  attend();
}

async function readOther() {
  if (await others.update()) attend();
}

function addEvents(found, anew) {
  const now = Date.now() / 1e3;
  events.add(
    found.map((event) => ({ ...event, at: now - event.age_s })),
    anew,
  );
  const select = find("event-kind");
  for (const { kind } of found) {
    if (![...select.options].some((option) => option.value === kind))
      select.add(new Option(kind, kind));
  }
}

function eventLine({ at, kind, path, text }) {
  const bad = kind === "ActorFailed" || kind === "LinkDown";
  const place = path
    ? h("button", { type: "button", class: "link", onclick: () => open(path) }, path)
    : null;
  return line(
    [h("time", {}, clock(at)), h("span", { class: bad ? "tag bad" : "tag" }, kind), place],
    text,
  );
}

function logLine({ at, level, logger, text }) {
  const grade = LEVELS[level] >= 40 ? "bad" : LEVELS[level] >= 30 ? "warn" : "";
  return line(
    [
      h("time", {}, clock(at)),
      h("span", { class: `tag ${grade}` }, level),
      h("span", { class: "quiet" }, logger),
    ],
    text,
  );
}

// Selects the actor at a path.
function open(path) {
  if (find("system").hidden) go("#/actors");
  const row = actors.byPath(path);
  if (row) tree.select(row, { reveal: true });
  else detail.show(path);
  find("detail").focus({ preventScroll: false });
}

function attend() {
  const now = Date.now() / 1e3;
  const found = worstFirst([
    ...VIEWS.flatMap((view) => (view.isAvailable(facts) && view.alerts?.(facts)) || []),
    ...facts.errors.map((text) => ({ level: "bad", title: "Some data cannot be read", text })),
    ...others.findings({ actors, parts, trouble, events: events.entries, log: log.entries }, now),
  ]);
  const level = showFindings(find("attention"), find("findings"), found, open);
  const system = parts.system;
  if (!facts.system) find("facts").textContent = facts.store ? (facts.durable?.store ?? "store") : "no process";
  const problems = level === "good" ? "" : `(${found.length}) `;
  document.title = `${problems}${system ? `${system.name} · ` : ""}Holon`;
  if (!system) return;
  find("name").textContent = system.name;
  const where = decoded(system.endpoint ?? "no endpoint");
  const about = `pid ${system.pid} · up ${duration(now - upSince)} · holon ${system.version}`;
  find("facts").textContent = find("facts").title = `${about} · ${where}`;
}

function showState(state) {
  const pill = find("state");
  if (pill.dataset.state === state) return;
  pill.dataset.state = state;
  pill.textContent = STATES[state];
}

function arrange() {
  tree.arrange(find("order").value, find("filter").value.trim());
}

find("own").addEventListener("change", arrange);
find("order").addEventListener("change", arrange);
find("filter").addEventListener("input", arrange);
find("event-kind").addEventListener("change", ({ target }) => {
  events.restrict((event) => !target.value || event.kind === target.value);
});
find("log-level").addEventListener("change", ({ target }) => {
  log.restrict((entry) => (LEVELS[entry.level] ?? 50) >= Number(target.value));
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  (find("system").hidden ? find("view").querySelector("[type=search]") : find("filter"))?.focus();
});

themeButton(find("theme"));
poll(readFacts, () => (facts.processes && router.isLoading ? 0.2 : 2));
poll(readOther, 0.5, () => {}); // the page says that the connection is lost
control.addEventListener("change", () => {
  if (detail.found) detail.paint();
  router.render();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // the fragment of the URL names the view
  find("main").focus();
});
find("freeze").addEventListener("click", ({ target }) => {
  freeze();
  target.setAttribute("aria-pressed", String(isFrozen()));
  if (news) news.reopen();
  else showState(isFrozen() ? "frozen" : "live");
});
