// The life of a worker process: load the function, serve requests, close it, and exit. weir is told of each step.
//
// A synchronous function blocks the event loop, so nothing is read while it works, and weir sees that the process is
// busy. Calls of an async function overlap, and weir limits their number.

import { Caller } from "./calls.js";
import { formatError, shorten } from "./failures.js";
import { flush, readRequests, report } from "./frames.js";
import { watchImports } from "./imports.js";
import { loadTarget, NotLoadable } from "./loader.js";

// EX_CONFIG tells weir that another start on this node would fail too.
const EXIT_NOT_LOADABLE = 78;
// EX_TEMPFAIL tells weir to try again later, without counting an attempt.
const EXIT_TRY_LATER = 75;

/**
 * Serves the role's function until weir closes the input, and then ends the process.
 * @param {import("./calls.js").Settings} settings
 * @param {import("./imports.js").Import[]} imports
 */
export async function main(settings, imports) {
  watchImports(imports);
  process.on("exit", flush);
  /** @type {import("./typed.js").Columns | null} */
  const columns = JSON.parse(process.env.WEIR_RUNNER_COLUMNS ?? "null");
  delete process.env.WEIR_RUNNER_COLUMNS;
  let target;
  try {
    target = await catchEverything(() => loadTarget(settings), reportExitWhileLoading);
  } catch (error) {
    const isNotLoadable = error instanceof NotLoadable;
    report("failed", {
      error: isNotLoadable ? shorten(error.message) : formatError(error, settings.missing_file_hint),
    });
    return exit(isNotLoadable ? EXIT_NOT_LOADABLE : 1);
  }
  report("ready");

  await serve(new Caller(target.workerFunction, settings, columns), settings.gives_back);

  const errors = [];
  for (const close of target.closeFunctions()) {
    try {
      await catchEverything(close, reportExitWhileClosing);
    } catch (error) {
      errors.push(formatError(error));
    }
  }
  if (errors.length > 0) report("failed", { error: shorten(errors.join("\n")) });
  else report("closed");
  return exit(errors.length > 0 ? 1 : 0);
}

/**
 * Resolves once the input has ended, and every call is complete or cancelled.
 * @param {Caller} caller
 * @param {boolean} givesBack
 */
async function serve(caller, givesBack) {
  /** @type {Map<number, Promise<unknown>>} */
  const calls = new Map();
  process.on("uncaughtExceptionMonitor", (error) => {
    if (process.listenerCount("uncaughtException") === 0) caller.reportUncaught(error); // Otherwise, it is handled.
  });
  /** @type {Parameters<typeof readRequests>[0]} */
  const handlers = {
    handle(frames) {
      const { id } = frames[0];
      const call = caller.handle(frames).then(() => calls.delete(id), crash);
      calls.set(id, call);
    },
    cancel(id) {
      if (!caller.cancel(id)) return;
      calls.delete(id);
      // The call may have started promises that it will now never await. Nothing shows which call a promise is from.
      process.off("unhandledRejection", printRejection).on("unhandledRejection", printRejection);
    },
  };
  await readRequests(handlers, givesBack);
  await Promise.all(calls.values());
  flush();
}

/**
 * Ends the process if a call could not even be failed, as when its error throws while it is being read.
 * @param {unknown} error
 */
function crash(error) {
  console.error(error);
  return exit(1);
}

/** @param {unknown} reason */
function printRejection(reason) {
  if (Object(reason).name !== "AbortError") console.error(`unhandled rejection: ${formatError(reason)}`);
}

/**
 * Runs a step of the user's code. The promise also rejects where Node would otherwise end the process: if a callback
 * throws, or if the step waits for something that can no longer happen.
 * @template T
 * @param {() => T | Promise<T>} step
 * @param {(code: number) => void} onExit Runs if the step calls process.exit.
 * @returns {Promise<T>}
 */
async function catchEverything(step, onExit) {
  /** @type {(error: unknown) => void} */
  let reject = () => {};
  /** @param {unknown} error */
  const onUncaught = (error) => {
    if (process.listenerCount("uncaughtException") === 1) reject(error); // Otherwise, the user's code handles it.
  };
  // The user's own listeners may still find work to do.
  const onIdle = () => setImmediate(reject, new Error("it awaits a promise that nothing can settle"));
  process.on("uncaughtException", onUncaught).on("beforeExit", onIdle).on("exit", onExit);
  try {
    return await new Promise((resolve, rejectStep) => {
      reject = rejectStep;
      Promise.resolve(step()).then(resolve, reject);
    });
  } finally {
    process.off("uncaughtException", onUncaught).off("beforeExit", onIdle).off("exit", onExit);
  }
}

/** @param {number} code */
function reportExitWhileLoading(code) {
  report("failed", { error: formatError(new Error(`process.exit(${code}) was called`)) });
  if (code !== EXIT_TRY_LATER && code !== EXIT_NOT_LOADABLE) process.exitCode = 1;
}

/** @param {number} code */
function reportExitWhileClosing(code) {
  if (code === 0) return report("closed");
  report("failed", { error: formatError(new Error(`process.exit(${code}) was called`)) });
  process.exitCode = 1;
}

/**
 * Ends the process once its prints are written, even if the user's code has left timers or connections open.
 * @param {number} code
 * @returns {Promise<never>}
 */
async function exit(code) {
  await new Promise((resolve) => process.stdout.write("", resolve));
  await new Promise((resolve) => process.stderr.write("", resolve));
  process.exit(code);
}
