// Loads the user's module, and finds its function.

import { spawnSync } from "node:child_process";
import { pathToFileURL } from "node:url";

import { formatError } from "./failures.js";

const MISSING_MODULE_CODES = ["ERR_MODULE_NOT_FOUND", "MODULE_NOT_FOUND", "ERR_UNKNOWN_FILE_EXTENSION"];

/** The function does not exist as named, or does not compile. The message is the complete report. */
export class NotLoadable extends Error {}

/**
 * Returns the function that a role names.
 * @param {import("./calls.js").Settings} settings
 */
export async function loadTarget({ file, name }) {
  const exports = await loadModule(file);
  const target = exports[name];
  if (typeof target !== "function" || /^class\b/.test(Function.prototype.toString.call(target))) {
    const names = Object.keys(exports).join(", ") || "nothing";
    throw new NotLoadable(`${file} exports no function as '${name}': it exports ${names}`);
  }
  return {
    workerFunction: /** @type {import("./calls.js").WorkerFunction} */ (target),
    /**
     * Returns the method `close` of the function and the export `close` of the module, where they exist.
     * @returns {(() => unknown)[]}
     */
    closeFunctions() {
      const candidates = new Set(["close" in target ? target.close : undefined, exports.close]);
      return [...candidates].flatMap((close) =>
        typeof close === "function" && close !== target ? [() => close.call(target)] : [],
      );
    },
  };
}

/**
 * Returns the exports of a module. Those of CommonJS are the properties of its default export.
 * @param {string} file
 * @returns {Promise<Record<string, unknown>>}
 */
async function loadModule(file) {
  try {
    /** @type {Record<string, unknown>} */
    const namespace = await import(pathToFileURL(file).href);
    return { ...Object(namespace.default), ...namespace };
  } catch (error) {
    if (error instanceof SyntaxError) {
      // The error of an import lacks the line, which only Node's own report has.
      const report = spawnSync(process.execPath, ["--check", file], { encoding: "utf8" }).stderr;
      throw new NotLoadable(report?.includes(error.message) ? report.trimEnd() : formatError(error));
    }
    throw MISSING_MODULE_CODES.includes(Object(error).code) ? new NotLoadable(formatError(error)) : error;
  }
}
