import { defineConfig } from "eslint/config";
import tseslint from "typescript-eslint";

const html = "names, labels and logs are text, whatever they contain: use textContent or children";

export default defineConfig(
  { ignores: ["dist", "target", "node_modules"] },
  ...tseslint.configs.recommended,
  {
    files: ["src/**/*.ts", "src/**/*.tsx", "test/**/*.ts"],
    extends: tseslint.configs.recommendedTypeChecked,
    rules: {
      "@typescript-eslint/no-floating-promises": ["error", {
        allowForKnownSafeCalls: [{ from: "package", package: "node:test", name: "test" }],
      }],
    },
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
  },
  {
    rules: {
      eqeqeq: "error",
      "max-len": ["error", { code: 130, ignoreUrls: true }],
      "no-eval": "error",
      "no-restricted-properties": ["error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML", "srcdoc", "write"]
          .map((property) => ({ property, ...(property === "write" && { object: "document" }), message: html })),
      ],
      "no-restricted-syntax": ["error", { selector: "JSXAttribute[name.name='dangerouslySetInnerHTML']", message: html }],
    },
  },
);
