// Shows the view that the fragment of the URL names, such as #/flows/search?window=60.

import { fill, find, h } from "./dom.js";

// href(["jobs", id], { status: "paused" }) is "#/jobs/ID?status=paused", with everything encoded.
export function href(segments, query = {}) {
  const given = Object.entries(query).filter(([, value]) => (value ?? "") !== "");
  const search = new URLSearchParams(given).toString();
  const path = segments.map((each) => encodeURIComponent(String(each).toWellFormed())).join("/");
  return `#/${path}${search && `?${search}`}`;
}

// Shows another view.
export function go(to) {
  history.pushState(null, "", to);
  dispatchEvent(new Event("hashchange"));
}

// Changes the URL and leaves the view as it is, such as while the user types a search.
export function remember(to) {
  history.replaceState(null, "", to);
}

// The parameters, if a route such as "/jobs/:id" matches the fragment; otherwise null.
function match(route, fragment) {
  const [path, ...search] = fragment.slice(1).split("?");
  const [wanted, given] = [route.split("/"), path.split("/")];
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

export class Router {
  constructor(views, facts) {
    this.views = views;
    this.facts = facts;
    this.home = null; // chosen once, so that the page does not change under the user
    this.view = null;
    this.cleanup = null;
    this.linked = "";
    addEventListener("hashchange", () => {
      this.render();
      scrollTo(0, 0);
    });
  }

  // To be called after each change of the facts.
  update() {
    if (!this.facts.processes) return;
    const available = this.views.filter((view) => view.isAvailable(this.facts));
    const first = available.find((view) => view.isFirst?.(this.facts) ?? true);
    if (!this.settled) this.home = first ?? available[0] ?? null;
    const { complete, calls, system, hasActors } = this.facts;
    const isKnown = complete && calls?.complete && (!system || hasActors !== undefined);
    this.settled ||= isKnown && this.home !== null;
    this.isComplete ||= complete && calls?.complete;
    const { view } = this.resolve();
    if (view !== this.view || (!view && !this.rendered)) this.render();
    this.link();
  }

  resolve() {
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
    if (!this.facts.processes) return;
    const { view, params } = this.resolve();
    this.cleanup?.();
    // A new element, so that a late response to the previous view cannot be seen.
    const element = h("div", { class: "stack" });
    find("view").replaceChildren(element);
    Object.assign(this, { view, rendered: Boolean(view || this.isComplete), cleanup: null });
    const note = this.isComplete ? "There is nothing to show at this address." : "Waiting for data.";
    if (view) this.cleanup = view.render(element, params, this.facts);
    else fill(element, h("p", { class: "panel" }, note));
    this.link();
  }

  link() {
    const shown = this.views.filter((view) => view.title && view.isAvailable(this.facts));
    const linked = [...shown, this.view].map((view) => view?.routes[0]).join();
    if (this.linked === linked) return;
    this.linked = linked;
    const links = shown.map((view) => {
      const to = `#${view.routes[0]}`;
      const current = view === this.view && "page";
      return h("a", { href: to, "aria-current": current, "data-key": to }, view.title);
    });
    fill(find("views"), links);
  }
}
