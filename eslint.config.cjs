const js = require("@eslint/js");
const { defineConfig, includeIgnoreFile } = require("eslint/config");
const imports = require("eslint-plugin-import-x");
const globals = require("globals");
const typescript = require("typescript-eslint");

module.exports = defineConfig(
  includeIgnoreFile(`${__dirname}/.gitignore`),
  js.configs.recommended,
  {
    rules: {
      "array-callback-return": "error",
      eqeqeq: ["error", "smart"],
      "no-shadow": "error",
      "prefer-const": "error",
    },
  },
  {
    files: ["web/**/*.js"],
    // Code that forgets to declare one of these names would read the window's property.
    languageOptions: { globals: { ...globals.browser, event: "off", name: "off", status: "off" } },
    plugins: { "import-x": imports },
    // Without a build step, nothing else finds a wrong import before a browser does.
    rules: {
      "import-x/extensions": ["error", "always"],
      "import-x/named": "error",
      "import-x/no-unresolved": "error",
    },
  },
  {
    files: ["**/*.ts"],
    extends: [typescript.configs.recommended],
    // The starter's functions have the parameters that a student will need.
    rules: { "@typescript-eslint/no-unused-vars": ["error", { args: "none" }] },
  },
  // The page loads this file as a classic script.
  { files: ["web/shared/theme.js"], languageOptions: { sourceType: "script" } },
  {
    files: ["*.cjs", "tests/**/*.js"],
    languageOptions: { sourceType: "commonjs", globals: globals.node },
  },
);
