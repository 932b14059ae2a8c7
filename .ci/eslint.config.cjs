// The linter of the dashboard's JavaScript. `.ci/run lint` installs these packages, and runs it.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    // The page removes the escape sequences of terminals from logs.
    rules: { "no-control-regex": "off" },
  },
];
