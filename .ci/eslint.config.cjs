// The linter of the dashboard's JavaScript. `.ci/run lint` installs these packages, and runs it.
const js = require("@eslint/js");
const globals = require("globals");

const AND = 'LogicalExpression[operator="&&"]';
const VALUE_HOLDERS = "ArrayExpression, CallExpression, Property, TemplateLiteral";

// These are the habits in CONTRIBUTING.md for which ESLint has no rule of its own.
const RESTRICTED_SYNTAX = [
  {
    selector: `:matches(${VALUE_HOLDERS}) > ${AND}`,
    message: "Test with &&, but build no value. Use an if statement, or name the condition.",
  },
  {
    selector: "ConditionalExpression ConditionalExpression",
    message: "Do not nest conditional expressions. Use an if statement.",
  },
  {
    selector: 'VariableDeclarator[id.type="ArrayPattern"][init.type="ArrayExpression"]',
    message: "Write one assignment a line.",
  },
  {
    selector: 'CallExpression[callee.property.name="assign"] > ThisExpression',
    message: "Assign each field on a line of its own.",
  },
];

const MARKUP_PROPERTIES = ["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({
  property,
  message: "Users' text must never become markup. Create elements with dom.js.",
}));

module.exports = [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      camelcase: ["error", { properties: "never" }], // The server's fields have underscores.
      "consistent-return": "error",
      curly: ["error", "multi-line"],
      eqeqeq: "error",
      "id-denylist": ["error", "each", "found"],
      "max-depth": ["error", 3],
      "max-len": ["error", 100],
      "max-lines-per-function": ["error", 60],
      "no-control-regex": "off", // The page removes the escape sequences of terminals from logs.
      // 100 converts to percent, and 1000 to milliseconds.
      "no-magic-numbers": ["error", { ignore: [-1, 0, 1, 2, 100, 1000] }],
      "no-multi-assign": "error",
      "no-restricted-properties": ["error", ...MARKUP_PROPERTIES],
      "no-restricted-syntax": ["error", ...RESTRICTED_SYNTAX],
      "no-return-assign": ["error", "always"],
      "no-shadow": "error",
      "no-unused-expressions": "error",
      "one-var": ["error", "never"],
      "prefer-const": "error",
    },
  },
];
