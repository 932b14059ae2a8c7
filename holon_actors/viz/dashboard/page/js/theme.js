// Switches between the dark and the light theme. "Auto" follows the operating system.

const STORAGE_KEY = "holon-theme";
const NEXT_THEME = { auto: "dark", dark: "light", light: "auto" };

export function setUpThemeButton(button) {
  function apply(theme) {
    if (theme === "auto") delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = theme;
    button.textContent = `Theme: ${theme}`;
    localStorage.setItem(STORAGE_KEY, theme);
  }
  const stored = localStorage.getItem(STORAGE_KEY);
  let current = stored in NEXT_THEME ? stored : "auto";
  apply(current);
  button.addEventListener("click", () => {
    current = NEXT_THEME[current];
    apply(current);
  });
}
