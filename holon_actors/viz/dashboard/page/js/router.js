// Shows the view that the fragment of the URL names, such as #/flows/search?window=60.
//
// A *view* is one screen of the page (see views.js). The *facts* are the server's summary of what
// it can show (see main.js).

import { fill, find, h } from "./dom.js";

// href(["jobs", id], { status: "paused" }) is "#/jobs/ID?status=paused", with everything encoded.
export function href(segments, query = {}) {
  const given = Object.entries(query).filter(([, value]) => (value ?? "") !== "");
  const search = new URLSearchParams(given).toString();
  const path = segments.map((part) => encodeURIComponent(String(part).toWellFormed())).join("/");
  return search ? `#/${path}?${search}` : `#/${path}`;
}

// Shows another view.
export function navigate(to) {
  history.pushState(null, "", to);
  dispatchEvent(new Event("hashchange"));
}

// Changes the URL and leaves the view as it is, such as while the user types a search.
export function replaceUrl(to) {
  history.replaceState(null, "", to);
}

// The parameters, if a route such as "/jobs/:id" matches the fragment; otherwise null.
function match(route, fragment) {
  const [path, ...search] = fragment.slice(1).split("?");
  const wanted = route.split("/");
  const given = path.split("/");
  if (wanted.length !== given.length) return null;
  const params = Object.fromEntries(new URLSearchParams(search.join("?")));
  for (const [index, segment] of wanted.entries()) {
    if (segment.startsWith(":")) params[segment.slice(1)] = decoded(given[index]);
    else if (segment !== given[index]) return null;
  }
  return params;
}

export function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

// The facts arrive in parts, and decide which views apply. So the router goes through three states,
// and never back:
//
//   state      it lasts until                      an address without a view   the home view
//   LOADING    every module has sent its facts     "Waiting for data."         may change
//   LOADED     actors are known, and a view fits   "nothing to show"           may change
//   SETTLED    the page is closed                  "nothing to show"           stays
//
// The home view is that of "#/". It stays in the end, so that it does not change under the user.
const LOADING = "loading";
const LOADED = "loaded";
const SETTLED = "settled";

export class Router {
  constructor(views, facts) {
    this.views = views;
    this.facts = facts;
    this.state = LOADING;
    this.home = null;
    this.view = null; // The view that is shown, or null if a note stands in its place.
    this.note = null; // The text of that note.
    this.denial = null; // The server's text while it denies access. It replaces every view.
    this.cleanup = null; // Stops the view that is shown.
    this.linked = ""; // Identifies the links in the navigation bar, to notice a change.
    addEventListener("hashchange", () => {
      this.render();
      scrollTo(0, 0);
    });
  }

  get isLoading() {
    return this.state === LOADING;
  }

  // To be called after each change of the facts.
  update() {
    if (!this.facts.processes) return;
    if (this.state !== SETTLED) {
      const available = this.views.filter((view) => view.isAvailable(this.facts));
      const first = available.find((view) => view.isFirst?.(this.facts) ?? true);
      this.home = first ?? available[0] ?? null;
      this.state = this.nextState();
    }
    const { view } = this.resolve();
    if (view !== this.view || this.noteFor(view) !== this.note) this.render();
    this.link();
  }

  setDenial(text) {
    if (text === this.denial) return;
    this.denial = text;
    this.render();
  }

  nextState() {
    const { complete, calls, system, hasActors } = this.facts;
    if (!complete || !calls?.complete) return this.state;
    const areActorsKnown = !system || hasActors !== undefined;
    return areActorsKnown && this.home !== null ? SETTLED : LOADED;
  }

  noteFor(view) {
    if (view) return null;
    if (this.denial) return this.denial;
    return this.isLoading ? "Waiting for data." : "There is nothing to show at this address.";
  }

  resolve() {
    if (this.denial) return { view: null };
    const fragment = location.hash.startsWith("#/") ? location.hash : "#/";
    if (fragment === "#/") return { view: this.home, params: { route: this.home?.routes[0] } };
    for (const view of this.views) {
      if (view !== this.view && !view.isAvailable(this.facts)) continue;
      for (const route of view.routes) {
        const params = match(route, fragment);
        if (params) return { view, params: { ...params, route } };
      }
    }
    return { view: null };
  }

  render() {
    if (!this.facts.processes && !this.denial) return;
    const { view, params } = this.resolve();
    this.cleanup?.();
    // A new element, so that a late response to the previous view cannot be seen.
    const element = h("div", { class: "stack" });
    find("view").replaceChildren(element);
    this.view = view;
    this.note = this.noteFor(view);
    this.cleanup = null;
    if (view) this.cleanup = view.render(element, params, this.facts);
    else fill(element, h("p", { class: "panel" }, this.note));
    if (this.facts.processes) this.link();
  }

  link() {
    const shown = this.views.filter((view) => view.title && view.isAvailable(this.facts));
    const linked = [...shown, this.view].map((view) => view?.routes[0]).join();
    if (this.linked === linked) return;
    this.linked = linked;
    const links = shown.map((view) => {
      const to = `#${view.routes[0]}`;
      const current = view === this.view ? "page" : null;
      return h("a", { href: to, "aria-current": current, "data-key": to }, view.title);
    });
    fill(find("views"), links);
  }
}
