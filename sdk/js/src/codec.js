// Converts between JSON and JavaScript values. An integer that a number cannot hold exactly is a BigInt.
//
// A reviver of JSON.parse could read each number's source, but takes up to twice as long for a document that only seems to
// have such a number. decode therefore finds them itself, and passes them through as strings with a random prefix.

import { randomUUID } from "node:crypto";
import { types } from "node:util";

import { BadDocument } from "./worker.js";

const NUMBER_PREFIX = randomUUID();
const INTEGER = /^-?\d+$/;
const LONG_INTEGER = /(?<![\d.])\d{16}/;
// A number preserves 15 digits, unless the exponent has three.
const LONG_NUMBER = /[\d.]{16}|\d[eE][+-]?\d{3}/;
// Postgres prints some large doubles with more digits than they need, and a decimal never with an exponent.
const LARGE_DOUBLE = /^-?\d\.\d{0,16}e\+\d\d$/;
// Matching entire strings with one expression would overflow the stack on long ones.
const ESCAPE_QUOTE_OR_NUMBER = /\\.|"|-?\d[\d.eE+-]*/g;

/** A decimal that a number would round. A result keeps its digits, and arithmetic fails. */
class LongNumber {
  /** @param {string} digits */
  constructor(digits) {
    this.digits = digits;
    // As an own property, the function also makes structuredClone fail, which would return a plain object.
    this.valueOf = rejectArithmetic;
  }

  toString() {
    return this.digits;
  }

  toJSON() {
    return this.digits;
  }
}

/**
 * @this {LongNumber}
 * @returns {never}
 */
function rejectArithmetic() {
  const remedy = "convert its column with String(value), or with parseFloat(value) to round";
  throw new BadDocument(`${this.digits.slice(0, 80)} has more digits than a number: ${remedy}`);
}

/**
 * Returns the value of a JSON document, or throws a SyntaxError.
 * @param {string} json
 * @param {boolean} [keepsDigits] Makes a LongNumber of each decimal that a number would round.
 * @returns {unknown}
 */
export function decode(json, keepsDigits = false) {
  const text = json.startsWith("\ufeff") ? json.slice(1) : json;
  /** @type {unknown} */
  const value = JSON.parse(text);
  if (!(keepsDigits ? LONG_NUMBER : LONG_INTEGER).test(text)) return value;
  const quoted = replaceNumbers(text, (token) => {
    const isRounded = INTEGER.test(token) ? !Number.isSafeInteger(Number(token)) : keepsDigits && losesDigits(token);
    return isRounded ? `"${NUMBER_PREFIX}${token}"` : token;
  });
  if (quoted.length === text.length) return value;
  return JSON.parse(quoted, (_key, /** @type {unknown} */ item) => {
    if (typeof item !== "string" || !item.startsWith(NUMBER_PREFIX)) return item;
    const token = item.slice(NUMBER_PREFIX.length);
    return INTEGER.test(token) ? BigInt(token) : new LongNumber(token);
  });
}

/**
 * Returns valid JSON with the result of replace for each of its numbers.
 * @param {string} json
 * @param {(token: string) => string} replace
 */
export function replaceNumbers(json, replace) {
  let inString = false;
  return json.replace(ESCAPE_QUOTE_OR_NUMBER, (token) => {
    if (token === '"') inString = !inString;
    return inString || token === '"' ? token : replace(token);
  });
}

/**
 * Reports whether a JSON number is printed with other significant digits after it was parsed.
 * @param {string} token
 */
function losesDigits(token) {
  const printed = String(Number(token));
  return printed !== token && !LARGE_DOUBLE.test(token) && significantDigits(printed) !== significantDigits(token);
}

/** @param {string} number */
function significantDigits(number) {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/[eE].*|\./g, ""))?.[0];
}

/** @type {(value: object | number, spelled: boolean) => string | undefined} */
let referTo = () => undefined;

/**
 * Lets a runner replace bytes and arrays with references. A client has no such function, and sends arrays as lists.
 * @param {typeof referTo} refer
 */
export function setBufferCollector(refer) {
  referTo = refer;
}

/** A value has no JSON form. */
class Unrepresentable extends TypeError {}

/**
 * Returns a value as one line of JSON, or throws a TypeError that names the field which has no JSON form.
 * @param {unknown} value
 * @returns {string}
 */
export function encode(value) {
  return encodeWith(convert, value);
}

/**
 * Like encode, but with a substitute for each value for which refer returns one.
 * @param {unknown} value
 * @param {boolean} spellsFloats Keeps the sign of zero, and gives arrays the text of a Parquet tap.
 * @param {(holder: Record<string, unknown>, key: string) => unknown} refer
 * @returns {string}
 */
export function encodeWithReferences(value, spellsFloats, refer) {
  return encodeWith(function (key, item) {
    const isNegativeZero = spellsFloats && Object.is(item, -0);
    return refer(this, key) ?? (isNegativeZero ? JSON.rawJSON("-0") : convert.call(this, key, item, spellsFloats));
  }, value);
}

/**
 * @param {typeof convert} replacer
 * @param {unknown} value
 */
function encodeWith(replacer, value) {
  /** @type {string | undefined} */
  let text;
  try {
    text = JSON.stringify(value, replacer);
  } catch (error) {
    const remedy = "convert it to a plain object, an array, a string or a number";
    throw error instanceof Unrepresentable
      ? new TypeError(`${error.message}, at ${pathOfFailure(value)}: ${remedy}`)
      : error;
  }
  if (text === undefined) throw new TypeError(`JSON has no ${typeof value}`);
  return text;
}

/**
 * Returns a value that is one step closer to the types of JSON. JSON.stringify has already called any toJSON.
 * @this {Record<string, unknown>} The object or array that has the value.
 * @param {string} key
 * @param {unknown} value
 * @param {boolean} [spellsFloats]
 * @returns {unknown}
 */
function convert(key, value, spellsFloats = false) {
  if (typeof value === "bigint" || (typeof value === "string" && this[key] instanceof LongNumber))
    return JSON.rawJSON(String(value));
  if (typeof value === "function" || typeof value === "symbol") {
    throw new Unrepresentable(`JSON has no ${typeof value}`);
  }
  if (typeof value === "number" && !Number.isFinite(value)) {
    return referTo(value, false) ?? (Number.isNaN(value) ? null : String(value));
  }
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return referTo(value, spellsFloats) ?? value;
  if (isPlainObject(value)) return value;
  const reference = referTo(value, spellsFloats);
  if (reference !== undefined) return reference;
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
      const converted = convert.call(this, key, item);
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
