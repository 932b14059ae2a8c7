// Starts the page, and passes the server's data on to the components that show it.
//
// Two kinds of data arrive whichever view is open:
//
// - The *facts* summarize what the server can show: its processes, engines, cluster and store. They
//   are polled, and decide which views are available.
// - The *news* are the changes in one actor system, and are streamed (see news.js). They include
//   its *parts*: its engines, coordinators, mesh nodes, Raft members and links to other nodes.
//
// This file updates the header, the alerts and the Actors view. Other views poll their own data.

import { ActorDetail } from "./actor_detail.js";
import { Actors } from "./actors.js";
import { countProblems, showAlerts } from "./alert_panel.js";
import { worstFirst } from "./alerts.js";
import { access, get, isFrozen, poll, toggleFrozen } from "./api.js";
import { control } from "./control.js";
import { find, h } from "./dom.js";
import { count, duration, nowSeconds, timeOfDay } from "./format.js";
import { expandableLine, Lines } from "./lines.js";
import { subscribe, withTimestamps } from "./news.js";
import { OtherProcesses } from "./other_processes.js";
import { INITIAL_ACTOR, rememberActor, showProcesses } from "./process.js";
import { decoded, navigate, Router } from "./router.js";
import { Sections } from "./sections.js";
import { setUpThemeButton } from "./theme.js";
import { Tiles } from "./tiles.js";
import { Tree } from "./tree.js";
import { VIEWS } from "./views.js";

const FACTS_POLL_S = 2;
const STALE_S = 8; // Without facts for so long, the page shows that its data is old.
const STALE_CHECK_MS = 1_000;
const LOADING_POLL_S = 0.2; // The facts are polled faster until they are complete.
const OTHER_PROCESSES_POLL_S = 0.5;

// The header's text for each state of the connection. The stylesheet also uses the keys.
const CONNECTION_LABELS = {
  live: "live",
  wait: "connecting",
  blocked: "event loop blocked",
  away: "not responding",
  silent: "no updates: the event loop may be blocked",
  lost: "connection lost",
  denied: "access denied",
  frozen: "frozen",
};
const LOG_LEVELS = { DEBUG: 10, INFO: 20, WARNING: 30, ERROR: 40, CRITICAL: 50 };

// At this width, layout.css puts the selected actor's details below the tree.
const narrowScreen = matchMedia("(width < 1100px)");

const actors = new Actors();
const parts = {};
const facts = { parts };
const router = new Router(VIEWS, facts);
const otherProcesses = new OtherProcesses(facts);
let subscription = null; // The stream of news. It is null until the facts report an actor system.
let trouble = null; // Why the system does not respond normally, according to the last news.
let startedAt = 0; // When the system started, in seconds since 1970.
let tallies = []; // The counts of the recent events.
let freshAt = nowSeconds(); // When the facts have last arrived.
let expectedAt = freshAt; // Since when facts have been expected without a pause.
let hasFailedToRead = false; // Whether the last request for the facts has failed.

const tiles = new Tiles(find("tiles"));
const detail = new ActorDetail(find("about"), control);
const tree = new Tree(find("tree"), actors, (row, clicked) => {
  detail.show(row.path);
  rememberActor(row.path);
  if (clicked && narrowScreen.matches) find("detail").scrollIntoView();
});
const sections = new Sections();
const events = new Lines(find("event-lines"), eventLine);
const log = new Lines(find("log-lines"), logLine);

function applyNews(news) {
  if (news.actors) applyActorChanges(news.actors);
  if (news.events) addEvents(news.events, news.anew);
  if (news.tallies) tallies = withTimestamps(news.tallies);
  if (news.log) log.add(news.log, { replace: news.anew });
  if (news.parts) {
    Object.assign(parts, news.parts);
    if (news.parts.system) startedAt = nowSeconds() - news.parts.system.uptime;
    sections.show(parts, news.parts);
    router.update();
  }
  trouble = news.trouble;
  if (trouble) showConnection(trouble.kind === "blocked" ? "blocked" : "away");
  updateAlertsAndHeader();
}

function applyActorChanges(changes) {
  actors.apply(changes);
  const isFirst = facts.hasActors === undefined;
  if (isFirst) {
    facts.hasActors = actors.hasApplicationActors();
    router.update();
  }
  tiles.show(actors, changes);
  tree.update();
  if (isFirst && INITIAL_ACTOR && location.hash === "#/actors") selectActor(INITIAL_ACTOR);
  const share = `${count(actors.rows.size)} of ${count(actors.total)}`;
  const note = `Showing ${share} actors: the first ones, and those with messages.`;
  find("partial").textContent = actors.total > actors.rows.size ? note : "";
}

async function readFacts() {
  try {
    Object.assign(facts, await get("facts"));
  } catch {
    // A subscription reports the state of the connection itself.
    if (!subscription && !router.denial) showConnection("lost");
    hasFailedToRead = true;
    updateAlertsAndHeader();
    return;
  }
  hasFailedToRead = false;
  freshAt = nowSeconds();
  expectedAt = freshAt;
  if (router.denial) await restoreAccess();
  if (facts.system) subscription ??= subscribe(applyNews, showConnection);
  if (!subscription) showConnection(isFrozen() ? "frozen" : "live");
  showProcesses(facts.processes);
  await control.firstCheck; // What a view shows depends on the control rights.
  if (facts.may_control !== control.allowed) await control.check();
  router.update();
  updateAlertsAndHeader();
}

function isStale() {
  return hasFailedToRead || nowSeconds() - expectedAt > STALE_S;
}

function checkFreshness() {
  if (isFrozen() || document.hidden) expectedAt = nowSeconds();
  else if (isStale()) updateAlertsAndHeader();
}

function staleAlert() {
  const text = `All that this page shows is from ${timeOfDay(freshAt)}.`;
  return { level: "bad", title: "The dashboard does not respond", text };
}

function findDoubt() {
  if (isFrozen()) return `Frozen at ${timeOfDay(freshAt)}`;
  // Only the host itself can tell whether one with an address and without an engine still runs.
  const hosts = facts.durable?.types?.flatMap((stored) => stored.hosts) ?? [];
  const isUnchecked = hosts.some((host) => host.status === "listed" && host.address);
  if (isUnchecked && !facts.keyed) return "The store shows no problem. Its hosts are not checked.";
  const hasNews = !facts.system || facts.hasActors !== undefined;
  return facts.complete && facts.calls?.complete && hasNews ? null : "Waiting for data";
}

function showDenial({ detail: text }) {
  router.setDenial(text);
  find("confirm-dialog").close();
  find("attention").hidden = true;
  document.title = "Holon";
  showConnection("denied");
}

async function restoreAccess() {
  await control.check(); // The user may have logged in with other rights.
  router.setDenial(null);
  find("attention").hidden = false;
  subscription?.reopen();
}

async function readOtherProcess() {
  if (await otherProcesses.update()) updateAlertsAndHeader();
}

function addEvents(newEvents, replace) {
  events.add(withTimestamps(newEvents), { replace });
  const select = find("event-kind");
  for (const { kind } of newEvents.filter((event) => !event.missing)) {
    const isListed = [...select.options].some((option) => option.value === kind);
    if (!isListed) select.add(new Option(kind, kind));
  }
}

function eventLine({ at, kind, path, text }) {
  const isFailure = kind === "ActorFailed" || kind === "LinkDown";
  const labels = [
    h("time", {}, timeOfDay(at)),
    h("span", { class: isFailure ? "tag bad" : "tag" }, kind),
  ];
  if (path) {
    const onclick = () => selectActor(path);
    labels.push(h("button", { type: "button", class: "link", onclick }, path));
  }
  return expandableLine(labels, text);
}

function logLine({ at, level, logger, text }) {
  const labels = [
    h("time", {}, timeOfDay(at)),
    h("span", { class: `tag ${logLevelClass(level)}` }, level),
    h("span", { class: "quiet" }, logger),
  ];
  return expandableLine(labels, text);
}

function logLevelClass(level) {
  if (LOG_LEVELS[level] >= LOG_LEVELS.ERROR) return "bad";
  if (LOG_LEVELS[level] >= LOG_LEVELS.WARNING) return "warn";
  return "";
}

function isActorsViewOpen() {
  return !find("system").hidden;
}

function selectActor(path) {
  if (!isActorsViewOpen()) navigate("#/actors");
  const row = actors.byPath(path);
  if (row) tree.select(row, { reveal: true });
  else detail.show(path);
  find("detail").focus({ preventScroll: false });
}

function updateAlertsAndHeader() {
  if (router.denial) return;
  const staleAlerts = isStale() ? [staleAlert()] : [];
  if (!facts.processes) {
    showAlerts(find("attention"), find("findings"), staleAlerts, selectActor, findDoubt());
    return;
  }
  const availableViews = VIEWS.filter((view) => view.isAvailable(facts));
  const shown = { actors, parts, trouble, events: tallies, log: log.entries };
  const alerts = worstFirst([
    ...staleAlerts,
    ...availableViews.flatMap((view) => view.alerts?.(facts) ?? []),
    ...facts.errors.map((text) => ({ level: "bad", title: "Some data cannot be read", text })),
    ...otherProcesses.alerts(shown, nowSeconds()),
  ]);
  showAlerts(find("attention"), find("findings"), alerts, selectActor, findDoubt());
  const title = parts.system ? `${parts.system.name} · Holon` : "Holon";
  document.title = alerts.length ? `(${countProblems(alerts)}) ${title}` : title;
  updateHeader();
}

function updateHeader() {
  const subtitle = find("facts");
  if (!facts.system) {
    const storeName = facts.durable?.store ?? "store";
    subtitle.textContent = facts.store ? storeName : "no process";
  }
  const { system } = parts;
  if (!system) return;
  find("name").textContent = system.name;
  const endpoint = decoded(system.endpoint ?? "no endpoint");
  const isLost = isStale() || trouble?.kind === "lost";
  const uptime = isLost ? "not responding" : `up ${duration(nowSeconds() - startedAt)}`;
  subtitle.textContent = `pid ${system.pid} · ${uptime} · holon ${system.version} · ${endpoint}`;
  subtitle.title = subtitle.textContent;
}

function showConnection(state) {
  const pill = find("state");
  if (pill.dataset.state === state) return;
  pill.dataset.state = state;
  pill.textContent = CONNECTION_LABELS[state];
}

function arrangeTree() {
  tree.arrange(find("order").value, find("filter").value.trim());
}

find("own").addEventListener("change", arrangeTree);
find("order").addEventListener("change", arrangeTree);
find("filter").addEventListener("input", arrangeTree);
find("filter").addEventListener("keydown", (event) => {
  if (event.key !== "ArrowDown") return;
  event.preventDefault();
  tree.element.focus();
  tree.selectNearest(0);
});
find("event-kind").addEventListener("change", ({ target }) => {
  events.setFilter((event) => !target.value || event.kind === target.value);
});
find("log-level").addEventListener("change", ({ target }) => {
  // A custom level counts as critical, so that the filter never hides it.
  log.setFilter(
    (entry) => (LOG_LEVELS[entry.level] ?? LOG_LEVELS.CRITICAL) >= Number(target.value),
  );
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  if (isActorsViewOpen()) find("filter").focus();
  else find("view").querySelector("[type=search]")?.focus();
});

access.addEventListener("denied", showDenial);
setInterval(checkFreshness, STALE_CHECK_MS);
document.addEventListener("visibilitychange", () => {
  expectedAt = nowSeconds(); // The timers of a hidden page run rarely.
});
setUpThemeButton(find("theme"));
poll(readFacts, () => (facts.processes && router.isLoading ? LOADING_POLL_S : FACTS_POLL_S));
// Errors are ignored, because the header already shows that the connection is lost.
poll(readOtherProcess, OTHER_PROCESSES_POLL_S, () => {});
control.addEventListener("change", () => {
  if (detail.description) detail.render();
  router.render();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // Following the link would replace the fragment, which names the view.
  find("main").focus();
});
find("freeze").addEventListener("click", ({ target }) => {
  toggleFrozen();
  target.setAttribute("aria-pressed", String(isFrozen()));
  if (subscription) subscription.reopen();
  else showConnection(isFrozen() ? "frozen" : "live");
  updateAlertsAndHeader();
});
