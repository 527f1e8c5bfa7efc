// Turns what the user's code has thrown into the error of a record.

import { isAbsolute } from "node:path";
import { inspect } from "node:util";

// weir keeps 4 KiB of an error.
const MAX_ERROR_BYTES = 3900;
// Causes may form a cycle.
const MAX_CAUSES = 4;
const INTERNAL_FRAME = /^ {4}at (.*[ (])?(weir:\/|node:|data:|\[eval\]|<anonymous>)/;

/**
 * Reports whether an error, its class, or a base of that has the given name. In an AggregateError, all must have it.
 * @param {unknown} error
 * @param {string} name
 * @returns {boolean}
 */
export function hasErrorName(error, name) {
  const members = membersOf(error);
  if (members.length > 0 && members.every((member) => hasErrorName(member, name))) return true;
  for (let object = error; object instanceof Error; object = Object.getPrototypeOf(object)) {
    // The name of a DOMException is a getter, which throws unless it is applied to the error itself.
    if (Reflect.get(object, "name", error) === name || object.constructor.name === name) return true;
  }
  return false;
}

/**
 * Reports whether the code uses an undefined name. A subclass of ReferenceError is the user's own kind of error.
 * @param {unknown} error
 * @returns {boolean}
 */
export function isBug(error) {
  return Object(error).constructor === ReferenceError || membersOf(error).some(isBug);
}

/**
 * @param {unknown} error
 * @returns {unknown[]}
 */
function membersOf(error) {
  return error instanceof AggregateError && Array.isArray(error.errors) ? error.errors : [];
}

/**
 * Returns the message of an error with those of its causes, followed by the user's part of its stack.
 * @param {unknown} error
 * @param {string} [missingFileHint] Follows the message if a module, or a file of the project, is missing.
 */
export function formatError(error, missingFileHint) {
  if (!(error instanceof Error)) return shorten(inspect(error, { breakLength: Infinity }));
  let message = String(error);
  if (!message.startsWith(error.name)) message = `${error.name}: ${message}`; // The class has its own toString.
  let cause = error.cause ?? membersOf(error)[0];
  for (let depth = 0; cause instanceof Error && depth < MAX_CAUSES; depth++) {
    message += `: ${cause.message}`;
    cause = cause.cause ?? membersOf(cause)[0];
  }
  if (missingFileHint && isMissingFile(error)) message += `; ${missingFileHint}`;
  const lines = String(error.stack).split("\n");
  const stack = lines.filter((line) => line.startsWith("    at ") && !INTERNAL_FRAME.test(line));
  // As the cause, weir shows the last line that is not indented, or without a stack the last line.
  message = message.replaceAll(/\r?\n/g, stack.length > 0 ? "\n  " : " ");
  return shorten([message, ...stack].join("\n"));
}

/** @param {NodeJS.ErrnoException} error */
function isMissingFile({ code, path }) {
  if (code !== "ENOENT") return isMissingModule({ code });
  return typeof path === "string" && (!isAbsolute(path) || path.startsWith(`${process.cwd()}/`));
}

/** @param {unknown} error */
export function isMissingModule(error) {
  return ["ERR_MODULE_NOT_FOUND", "MODULE_NOT_FOUND"].includes(Object(error).code);
}

/**
 * Removes the middle of a long text, and any unpaired surrogate.
 * @param {string} text
 */
export function shorten(text) {
  const bytes = Buffer.from(text);
  if (bytes.length <= MAX_ERROR_BYTES) return bytes.toString();
  return `${bytes.subarray(0, MAX_ERROR_BYTES / 2)}…${bytes.subarray(-MAX_ERROR_BYTES / 2)}`;
}
