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
 * @property {string} problem
 */

/** Decodes the documents of a function, and chooses how their results are encoded. */
export class RowCodec {
  #type;
  #keepsDigits;

  /** @param {Columns | null} columns */
  constructor(columns) {
    this.#type = columns?.type ?? null;
    this.#keepsDigits = columns?.keeps_digits ?? false;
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
    return this.#type !== null && hasSpecialFloat(document) ? encodeWithSpecialFloats : encode;
  }
}

/**
 * Turns the texts of NaN and infinity into numbers wherever the type has a float. It changes value in place, and returns it.
 * @param {unknown} type In the form of parquet.ValueTypes.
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
  return isObject(value) && Object.values(value).some(hasSpecialFloat);
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isObject(value) {
  return typeof value === "object" && value !== null;
}
