// Converts between JSON and JavaScript values. An integer that a number cannot hold exactly is a BigInt.
//
// Node 20's JSON cannot do that itself. Such an integer therefore passes through it as a string with a random prefix.

import { randomUUID } from "node:crypto";
import { types } from "node:util";

const BIGINT_PREFIX = randomUUID();
const QUOTED_BIGINT = new RegExp(`"${BIGINT_PREFIX}(-?\\d+)"`, "g");
const LONG_INTEGER = /(?<![\d.])\d{16}/;
// Matching entire strings with one expression would overflow the stack on long ones.
const ESCAPE_QUOTE_OR_NUMBER = /\\.|"|-?\d[\d.eE+-]*/g;

/**
 * Returns the value of a JSON document, or throws a SyntaxError.
 * @param {string} json
 * @returns {unknown}
 */
export function decode(json) {
  const text = json.startsWith("\ufeff") ? json.slice(1) : json;
  /** @type {unknown} */
  const value = JSON.parse(text);
  if (!LONG_INTEGER.test(text)) return value;
  let inString = false;
  const quoted = text.replace(ESCAPE_QUOTE_OR_NUMBER, (token) => {
    if (token === '"') inString = !inString;
    const isInteger = !inString && /^-?\d+$/.test(token);
    return isInteger && !Number.isSafeInteger(Number(token)) ? `"${BIGINT_PREFIX}${token}"` : token;
  });
  return JSON.parse(quoted, (_key, /** @type {unknown} */ item) =>
    typeof item === "string" && item.startsWith(BIGINT_PREFIX) ? BigInt(item.slice(BIGINT_PREFIX.length)) : item,
  );
}

/** A value has no JSON form. */
class Unrepresentable extends TypeError {}

/**
 * Returns a value as one line of JSON, or throws a TypeError that names the field which has no JSON form.
 * @param {unknown} value
 * @returns {string}
 */
export function encode(value) {
  /** @type {string | undefined} */
  let text;
  try {
    text = JSON.stringify(value, convert);
  } catch (error) {
    throw error instanceof Unrepresentable ? new TypeError(`${error.message}, at ${pathOfFailure(value)}`) : error;
  }
  if (text === undefined) throw new TypeError(`JSON has no ${typeof value}`);
  return text.includes(BIGINT_PREFIX) ? text.replace(QUOTED_BIGINT, "$1") : text;
}

/**
 * Returns a value that is one step closer to the types of JSON. JSON.stringify has already called any toJSON.
 * @param {string} _key
 * @param {unknown} value
 * @returns {unknown}
 */
function convert(_key, value) {
  if (typeof value === "bigint") return `${BIGINT_PREFIX}${value}`;
  if (typeof value === "function" || typeof value === "symbol") {
    throw new Unrepresentable(`JSON has no ${typeof value}`);
  }
  if (typeof value !== "object" || value === null || Array.isArray(value) || isPlainObject(value)) return value;
  if (isTypedArray(value) || types.isSet(value)) return [...value];
  if (types.isMap(value)) {
    if ([...value.keys()].some((key) => Object(key) === key)) throw new Unrepresentable("JSON has no object as a key");
    return Object.fromEntries(value);
  }
  // JSON.stringify sees only enumerable properties, so it would turn such objects into {}.
  const hidesItsContent = value instanceof Error || types.isPromise(value) || Object.keys(value).length === 0;
  if (hidesItsContent && (!types.isBoxedPrimitive(value) || types.isSymbolObject(value))) {
    const tag = Reflect.get(value, Symbol.toStringTag);
    throw new Unrepresentable(`JSON has no ${tag ?? value.constructor?.name}`);
  }
  return value;
}

/**
 * Reports whether a value is an object literal, possibly from another realm, or has no prototype.
 * @param {object} value
 */
function isPlainObject(value) {
  const prototype = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null;
}

/**
 * Encodes a value again, and returns the path at which that fails. This is the slow path.
 * @param {unknown} value
 */
function pathOfFailure(value) {
  /** @type {Map<unknown, string>} */
  const paths = new Map();
  let path = "";
  try {
    JSON.stringify(value, function (key, /** @type {unknown} */ item) {
      if (paths.has(this)) path = paths.get(this) + (Array.isArray(this) ? `[${key}]` : `.${key}`);
      const converted = convert(key, item);
      paths.set(converted, path);
      return converted;
    });
  } catch {
    return path || ".";
  }
  return "."; // A getter has returned something else this time.
}

/**
 * @param {unknown} value
 * @returns {value is Iterable<number | bigint>}
 */
export function isTypedArray(value) {
  return ArrayBuffer.isView(value) && Symbol.iterator in value;
}
