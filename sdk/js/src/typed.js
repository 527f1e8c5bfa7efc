// A typed value, such as a date or a decimal, arrives as a string with a prefix. internal/record/docbuffer/typed.go defines the
// format. JavaScript has no such types, so a function gets the value's JSON. Where its result has that value again, weir gets the
// string back.

import { decode, encode, encodeWithReferences, replaceNumbers } from "./codec.js";

const MAY_HAVE_WHOLE_FLOAT = /\d\.0(?!\d)/;
const WHOLE_FLOAT = /^-?\d{1,15}\.0$/;
const NEGATIVE_ZERO = /-0\.0(?!\d)/;
// The type, the spelling and the detail, whether the JSON is a string, and the text.
const PARTS = /^(.)[^|=]*([|=])(.*)$/s;

/**
 * What weir knows about the function's input. internal/worker/function defines and explains it.
 * @typedef {{keeps_digits: boolean, drops_types: boolean, is_parquet: boolean}} Columns
 */
/** @typedef {(result: unknown) => string} Encoder */

/** Decodes the documents of a function, and chooses how their results are encoded. */
export class RowCodec {
  #prefix;
  #marksWholeFloats;
  #columns;

  /**
   * @param {string} prefix
   * @param {Columns | null} columns
   */
  constructor(prefix, columns) {
    this.#prefix = prefix;
    this.#marksWholeFloats = !columns?.drops_types;
    this.#columns = columns;
  }

  /**
   * Returns the value of a JSON document, which still needs restore, or throws a SyntaxError.
   * @param {string} json
   */
  decode(json) {
    const value = decode(json, this.#columns?.keeps_digits);
    if (!this.#marksWholeFloats || !MAY_HAVE_WHOLE_FLOAT.test(json)) return value;
    const mark = (/** @type {string} */ token) => `"${this.#prefix}Fp=${token.slice(0, -".0".length)}"`;
    return decode(
      replaceNumbers(json, (token) => (WHOLE_FLOAT.test(token) ? mark(token) : token)),
      this.#columns?.keeps_digits,
    );
  }

  /**
   * Replaces the typed values in the documents of a body. Returns the encoder for the results of each, unless all need the usual one.
   * @param {unknown[]} documents
   * @param {string} body
   * @returns {Encoder[] | undefined}
   */
  restore(documents, body) {
    const hasTypes = body.includes(this.#prefix) || (this.#marksWholeFloats && MAY_HAVE_WHOLE_FLOAT.test(body));
    const isParquet = this.#columns?.is_parquet ?? false;
    if (!hasTypes && !(isParquet && NEGATIVE_ZERO.test(body))) return undefined;
    return documents.map((document, index) => {
      const arrivals = new Arrivals(this.#prefix, isParquet);
      documents[index] = arrivals.restore("", document);
      return arrivals.isEmpty ? encode : (result) => arrivals.encode(result);
    });
  }
}

/** The typed values of one document. */
class Arrivals {
  #prefix;
  #isParquet;
  /** @type {Map<string, Map<unknown, string>>} By the name of its innermost field, the reference for each value. */
  #values = new Map();
  /** @type {Map<string, Map<unknown, string>>} The same for the keys of objects. */
  #keys = new Map();
  /** @type {Map<unknown, string>} The references that hold in any field: those of strings, and of long numbers. */
  #movable = new Map();
  /** @type {[string, unknown][]} The other strings and numbers, each with the name of its field. */
  #plain = [];
  /** @type {WeakMap<object, string>} The name under which each object or array has arrived. */
  #names = new WeakMap();
  /** The document has a float that a tap spells otherwise than JSON.stringify, so its results get that spelling too. */
  #spellsFloats = false;

  /**
   * @param {string} prefix
   * @param {boolean} isParquet
   */
  constructor(prefix, isParquet) {
    this.#prefix = prefix;
    this.#isParquet = isParquet;
  }

  get isEmpty() {
    return this.#values.size === 0 && this.#keys.size === 0 && !this.#spellsFloats;
  }

  /**
   * Returns what the function gets for the value of a field.
   * @param {string} name
   * @param {unknown} value
   * @returns {unknown}
   */
  restore(name, value) {
    if (typeof value === "string" && value.startsWith(this.#prefix)) return this.#restoreValue(name, value);
    if (typeof value !== "object" || value === null) {
      this.#spellsFloats ||= this.#isParquet && Object.is(value, -0);
      this.#plain.push([name, value]);
      return value;
    }
    if (!Array.isArray(value) && Object.getPrototypeOf(value) !== Object.prototype) return value; // A long number.
    const restored = Array.isArray(value)
      ? value.map((item) => this.restore(name, item))
      : Object.fromEntries(Object.entries(value).map(([key, item]) => this.#restoreMember(name, key, item)));
    this.#names.set(restored, name);
    return restored;
  }

  /**
   * @param {string} name Of the object.
   * @param {string} key
   * @param {unknown} item
   */
  #restoreMember(name, key, item) {
    if (!key.startsWith(this.#prefix)) return [key, this.restore(key, item)];
    const text = this.#partsOf(key)[3];
    this.#keys.getOrInsert(name, new Map()).set(text, key);
    return [text, this.restore(text, item)];
  }

  /**
   * @param {string} name
   * @param {string} reference
   */
  #restoreValue(name, reference) {
    const [, type, separator, text] = this.#partsOf(reference);
    const value = type === "F" ? Number(text) : separator === "|" ? text : decode(text, true);
    this.#spellsFloats ||= type === "F" && (!Number.isFinite(value) || (this.#isParquet && Object.is(value, -0)));
    this.#values.getOrInsert(name, new Map()).set(keyOf(value), reference);
    if (type !== "E" && typeof value !== "number" && value !== null) this.#movable.set(value, reference);
    return value;
  }

  /** @param {string} reference */
  #partsOf(reference) {
    const parts = PARTS.exec(reference.slice(this.#prefix.length));
    if (!parts) throw new SyntaxError(`a typed value is not valid: ${reference.slice(0, 200)}`);
    return parts;
  }

  /** @param {unknown} result */
  encode(result) {
    for (const [name, value] of this.#plain.splice(0)) {
      // A value that the document also has without a type could be either.
      this.#values.get(name)?.delete(keyOf(value));
      this.#movable.delete(value);
    }
    /** @type {Map<unknown, string>} The names of the arrays in the result, which their items share. */
    const arrayNames = new Map();
    return encodeWithReferences(result, this.#spellsFloats, (holder, key) => {
      const [item, name] = [holder[key], arrayNames.get(holder) ?? key];
      const reference = this.#values.get(name)?.get(keyOf(item)) ?? this.#movable.get(item);
      if (reference !== undefined) return reference;
      if (this.#spellsFloats && typeof item === "number" && !Number.isFinite(item)) return `${this.#prefix}Fq|${item}`;
      if (typeof item !== "object" || item === null) return undefined;
      const ownName = this.#names.get(item) ?? name;
      if (Array.isArray(item)) arrayNames.set(item, ownName);
      const keys = Object.getPrototypeOf(item) === Object.prototype ? this.#keys.get(ownName) : undefined;
      if (!keys) return undefined;
      const entries = Object.entries(item).map(([text, value]) => {
        const typed = this.#values.get(text)?.get(keyOf(value));
        if (Array.isArray(value) && !this.#names.has(value)) this.#names.set(value, text);
        return [keys.get(text) ?? text, typed ?? value];
      });
      return Object.fromEntries(entries);
    });
  }
}

const NEGATIVE_ZERO_KEY = Symbol("-0");

/**
 * Returns the key of a Map for a value. A Map takes 0 and -0 for one.
 * @param {unknown} value
 */
function keyOf(value) {
  return Object.is(value, -0) ? NEGATIVE_ZERO_KEY : value;
}
