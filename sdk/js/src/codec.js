// Converts between JSON and JavaScript values. An integer that a number cannot hold exactly is a BigInt.
//
// Node 20's JSON cannot do that itself. Such an integer therefore passes through it as a string with a random prefix.

import { randomUUID } from "node:crypto";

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

/**
 * Returns a value as one line of JSON, or throws a TypeError.
 * @param {unknown} value
 * @returns {string}
 */
export function encode(value) {
  /** @type {string | undefined} */
  const text = JSON.stringify(value, convert);
  if (text === undefined) throw new TypeError(`JSON has no ${typeof value}`);
  return text.includes(BIGINT_PREFIX) ? text.replace(QUOTED_BIGINT, "$1") : text;
}

/**
 * @param {string} key
 * @param {unknown} value
 * @returns {unknown}
 */
function convert(key, value) {
  if (typeof value === "bigint") return `${BIGINT_PREFIX}${value}`;
  if (typeof value !== "object") return value;
  if (isTypedArray(value) || value instanceof Set) return Array.from(value);
  if (value instanceof Map) return Object.fromEntries(value);
  if (value instanceof Promise) throw new TypeError(`JSON has no Promise, at .${key}: await it`);
  return value;
}

/**
 * @param {unknown} value
 * @returns {value is Iterable<number | bigint>}
 */
export function isTypedArray(value) {
  return ArrayBuffer.isView(value) && Symbol.iterator in value;
}
