// Loads the user's module, and finds its function.

import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { pathToFileURL } from "node:url";

import { formatError, isMissingModule } from "./failures.js";

const TYPESCRIPT_REMEDY = "this TypeScript file needs interpreter: [node, --import, tsx]";

/** The function does not exist as named, or does not compile. The message is the complete report. */
export class NotLoadable extends Error {}

/**
 * Returns the function that a role names.
 * @param {import("./calls.js").Settings} settings
 */
export async function loadTarget(settings) {
  const { file, name } = settings;
  const exports = await loadModule(settings);
  const target = exports[name];
  if (typeof target !== "function" || /^class\b/.test(Function.prototype.toString.call(target))) {
    const names = Object.keys(exports).join(", ") || "nothing";
    throw new NotLoadable(`${file} exports no function as '${name}': it exports ${names}`);
  }
  // A function of CommonJS is a method of its exports, and may use them as this.
  const commonJS = Object(exports.default);
  return {
    /** @type {import("./calls.js").WorkerFunction} */
    workerFunction: target.bind(commonJS[name] === target ? commonJS : undefined),
    /**
     * Returns the method `close` of the function and the export `close` of the module, where they exist.
     * @returns {(() => unknown)[]}
     */
    closeFunctions() {
      const candidates = new Set(["close" in target ? target.close : undefined, exports.close]);
      return [...candidates].flatMap((close) =>
        typeof close === "function" && close !== target
          ? [() => close.call(commonJS.close === close ? commonJS : target)]
          : [],
      );
    },
  };
}

/**
 * Returns the exports of a module. Those of CommonJS are the properties of its default export.
 * @param {import("./calls.js").Settings} settings
 * @returns {Promise<Record<string, unknown>>}
 */
async function loadModule({ file, missing_file_hint }) {
  // Node's own error would quote the data URL of this module.
  if (!existsSync(file)) throw new NotLoadable(`Cannot find module '${file}'`);
  try {
    /** @type {Record<string, unknown>} */
    const namespace = await import(pathToFileURL(file).href);
    /** @type {Record<string, unknown>} */
    const commonJS = Object(namespace.default);
    // A compiler marks the CommonJS that it has made from an ES module, whose own default export is then a property.
    return commonJS.__esModule ? { ...namespace, ...commonJS } : { ...commonJS, ...namespace };
  } catch (error) {
    if (error instanceof SyntaxError) {
      // The error of an import lacks the line, which only Node's own report has.
      const report = spawnSync(process.execPath, ["--check", file], { encoding: "utf8" }).stderr;
      throw new NotLoadable(report?.includes(error.message) ? report.trimEnd() : formatError(error));
    }
    if (Object(error).code === "ERR_UNKNOWN_FILE_EXTENSION") {
      throw new NotLoadable(/\.[cm]?tsx?$/.test(file) ? `${error}; ${TYPESCRIPT_REMEDY}` : formatError(error));
    }
    throw isMissingModule(error) ? new NotLoadable(formatError(error, missing_file_hint)) : error;
  }
}
