// Creates elements, and replaces them without disturbing the user.
//
// A string always becomes a text node, never markup, so users' data cannot inject HTML.

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";
const PRIMARY_BUTTON = 0;

export function find(id) {
  return document.getElementById(id);
}

// Creates an HTML element, as in h("td", { class: "number", onclick }, "12", element).
//
// An attribute that is null, undefined or false is left out, and so is a child that is null or
// undefined. A child may be an array of children. `style` is an object of CSS properties.
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children);
}

export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS(SVG_NAMESPACE, tag), attributes, children);
}

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice("on".length), value);
    else if (name === "style") setStyles(element, value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

// The Content Security Policy allows no style attributes, but properties may be set one by one.
function setStyles(element, styles) {
  for (const [name, value] of Object.entries(styles)) element.style.setProperty(name, value);
}

// A click is lost if its element is replaced while the button is down, so `fill` defers that.
let currentPress = null; // The pointerdown event, while the primary button is down.
const deferredFills = new Map(); // The next children, by container.

function finishPress(press) {
  if (press !== currentPress) return;
  currentPress = null;
  const fills = [...deferredFills];
  deferredFills.clear();
  for (const [container, children] of fills) fill(container, ...children);
}

document.addEventListener("pointerdown", (event) => {
  if (event.button === PRIMARY_BUTTON) currentPress = event;
});
for (const name of ["pointerup", "pointercancel", "pointermove"]) {
  document.addEventListener(name, ({ buttons }) => {
    const press = currentPress;
    // The timeout lets the browser dispatch the click first.
    if (press && !buttons) setTimeout(() => finishPress(press));
  });
}

// Replaces the content of a container. An element with the same data-key as before keeps the focus
// and its scroll position.
export function fill(container, ...children) {
  deferredFills.delete(container);
  if (currentPress && container.contains(currentPress.target)) {
    deferredFills.set(container, children);
    return;
  }
  // Replacing equal content would only clear the text that the user has selected.
  if (hasSelection(container) && isUnchanged(container, children.flat())) return;
  const focused = document.activeElement;
  const focusedKey = container.contains(focused) ? focused.dataset.key : undefined;
  const positions = scrollPositionsByKey(container);
  container.replaceChildren(...children.flat().filter((child) => child !== null));
  for (const element of container.querySelectorAll("[data-key]")) {
    const { key } = element.dataset;
    if (key === focusedKey) element.focus({ preventScroll: true });
    if (positions.has(key)) element.scrollTo(positions.get(key));
  }
}

export function hasSelection(container) {
  const selection = getSelection();
  return !selection.isCollapsed && container.contains(selection.anchorNode);
}

function isUnchanged(container, children) {
  const texts = children.map((child) => child?.textContent ?? child ?? "");
  return texts.join("") === container.textContent;
}

function scrollPositionsByKey(container) {
  const positions = new Map();
  for (const { dataset, scrollLeft, scrollTop } of container.querySelectorAll("[data-key]")) {
    if (scrollLeft || scrollTop) positions.set(dataset.key, { left: scrollLeft, top: scrollTop });
  }
  return positions;
}
