// Dark or light: as the system has it, or as the user has chosen.

const KEY = "holon-theme";
const NAMES = { auto: "Auto", dark: "Dark", light: "Light" };
const NEXT = { auto: "dark", dark: "light", light: "auto" };

export function themeButton(button) {
  function apply(theme) {
    if (theme === "auto") delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = theme;
    button.textContent = NAMES[theme];
    button.setAttribute("aria-label", `Theme: ${NAMES[theme]}`);
    localStorage.setItem(KEY, theme);
  }
  const kept = localStorage.getItem(KEY);
  let theme = kept in NEXT ? kept : "auto";
  apply(theme);
  button.addEventListener("click", () => apply((theme = NEXT[theme])));
}
