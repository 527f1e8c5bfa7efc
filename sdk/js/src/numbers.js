// Gives a function the numbers of Parquet and Postgres that JSON cannot carry. A tap spells NaN and infinity as text, and a
// decimal with all its digits. A document without such a number is decoded, and its results are encoded, like any other.

import { decode, encode, encodeWithSpecialFloats } from "./codec.js";

const MAY_HAVE_SPECIAL_FLOAT = /NaN|Infinity|-0\.0\b/;
const NON_FINITE_TEXTS = ["NaN", "Infinity", "-Infinity"];

/**
 * What weir knows about the function's argument. internal/worker/function defines and explains it.
 * @typedef {object} Columns
 * @property {unknown} type
 * @property {boolean} keeps_digits
 * @property {ResultTypes} [results]
 * @property {string} problem
 */

/** @typedef {{fields: string[] | null, type: unknown}} ResultTypes */

/** Decodes the documents of a function, and chooses how their results are encoded. */
export class RowCodec {
  #type;
  #keepsDigits;
  #results;

  /** @param {Columns | null} columns */
  constructor(columns) {
    this.#type = columns?.type ?? null;
    this.#keepsDigits = columns?.keeps_digits ?? false;
    this.#results = columns?.results;
  }

  /**
   * Returns the value of a JSON document, or throws a SyntaxError.
   * @param {string} json
   */
  decode(json) {
    const value = decode(json, this.#keepsDigits);
    return this.#type !== null && MAY_HAVE_SPECIAL_FLOAT.test(json) ? restoreFloats(this.#type, value) : value;
  }

  /**
   * Returns the encoder for the results of a document that the function has yet to see.
   * @param {unknown} document
   */
  encoderFor(document) {
    if (this.#type === null || !hasSpecialFloat(document)) return encode;
    return (/** @type {unknown} */ result) => {
      const needsBuffers = this.#results && hasUntypedFloat(result, this.#results.type, this.#results.fields);
      return needsBuffers ? encode(result) : encodeWithSpecialFloats(result);
    };
  }
}

/**
 * Reports whether value has a NaN or an infinity whose text a later function would take for text.
 * @param {unknown} value
 * @param {unknown} type In the form of coltype.ValueTypes.
 * @param {string[] | null} fields Those of value that the function gets, or null for all.
 * @returns {boolean}
 */
function hasUntypedFloat(value, type, fields) {
  if (typeof value === "number") return !Number.isFinite(value) && type !== "float";
  if (!isObject(value) || ArrayBuffer.isView(value)) return false;
  const types = new Map(isObject(type) ? Object.entries(type) : []);
  const entries = value instanceof Map ? [...value] : Object.entries(value instanceof Set ? [...value] : value);
  return entries.some(
    ([key, item]) =>
      (fields === null || fields.includes(key)) &&
      hasUntypedFloat(item, Array.isArray(type) ? type.at(-1) : types.get(key), null),
  );
}

/**
 * Turns the texts of NaN and infinity into numbers wherever the type has a float. It changes value in place, and returns it.
 * @param {unknown} type In the form of coltype.ValueTypes.
 * @param {unknown} value
 * @returns {unknown}
 */
function restoreFloats(type, value) {
  if (type === "float" && typeof value === "string" && NON_FINITE_TEXTS.includes(value)) return Number(value);
  if (!isObject(type) || !isObject(value)) return value;
  const types = new Map(Object.entries(type));
  for (const [key, item] of Object.entries(value)) {
    // The last parameter of a list or a map is the type of its items.
    const restored = restoreFloats(Array.isArray(type) ? type.at(-1) : types.get(key), item);
    if (restored !== item) value[key] = restored;
  }
  return value;
}

/**
 * Reports whether a value contains a number that JSON.stringify would change.
 * @param {unknown} value
 * @returns {boolean}
 */
function hasSpecialFloat(value) {
  if (typeof value === "number") return !Number.isFinite(value) || Object.is(value, -0);
  return isObject(value) && !ArrayBuffer.isView(value) && Object.values(value).some(hasSpecialFloat);
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isObject(value) {
  return typeof value === "object" && value !== null;
}
