// The main function of a worker process. A synchronous function blocks the event loop, so nothing is read while it
// works, and weir sees that the process is busy. Calls of an async function overlap, and weir limits their number.

import { spawnSync } from "node:child_process";
import { pathToFileURL } from "node:url";

import { Caller } from "./calls.js";
import { formatError } from "./failures.js";
import { flush, readRequests } from "./frames.js";

// EX_CONFIG tells weir that another start on this node would fail too.
const EXIT_NOT_LOADABLE = 78;
const MISSING_MODULE_CODES = ["ERR_MODULE_NOT_FOUND", "MODULE_NOT_FOUND", "ERR_UNKNOWN_FILE_EXTENSION"];

/**
 * Serves the role's function until weir closes the input, and then ends the process.
 * @param {import("./calls.js").Settings} settings
 */
export async function main(settings) {
  process.on("exit", flush);
  const exports = await loadModule(settings.file);
  const target = exports[settings.name];
  if (typeof target !== "function" || /^class\b/.test(Function.prototype.toString.call(target))) {
    const names = Object.keys(exports).join(", ") || "nothing";
    return exit(EXIT_NOT_LOADABLE, `${settings.file} exports no function as '${settings.name}': it exports ${names}`);
  }
  const caller = new Caller(/** @type {import("./calls.js").WorkerFunction} */ (target), settings);
  /** @type {Set<Promise<unknown>>} */
  const calls = new Set();
  await readRequests((frames) => {
    /** @type {Promise<unknown>} */
    const call = caller.handle(frames).then(() => calls.delete(call));
    calls.add(call);
  });
  await Promise.all(calls);
  flush();
  const method = "close" in target ? target.close : undefined;
  for (const close of new Set([method, exports.close])) {
    if (typeof close === "function" && close !== target) await close.call(target);
  }
  return exit(0, "");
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
      return exit(EXIT_NOT_LOADABLE, report?.includes(error.message) ? report : formatError(error));
    }
    return exit(MISSING_MODULE_CODES.includes(Object(error).code) ? EXIT_NOT_LOADABLE : 1, formatError(error));
  }
}

/**
 * Ends the process once its prints are written, even if the user's code has left timers or connections open.
 * @param {number} code
 * @param {string} message
 * @returns {Promise<never>}
 */
async function exit(code, message) {
  await new Promise((resolve) => process.stdout.write("", resolve));
  await new Promise((resolve) => process.stderr.write(message, resolve));
  process.exit(code);
}
