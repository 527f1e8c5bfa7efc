// Reads and writes sections, which carry the bytes and arrays of the frame that follows them.
//
// internal/record/docbuffer/section.go defines the format. In the frame's body, a reference stands for each buffer. Bytes
// are a Buffer, and an array is a flat typed array with the property shape.

import { randomUUID } from "node:crypto";
import { types } from "node:util";

export const SECTION_START = 0xff;
export const MAX_DOCUMENT_BYTES = 256 << 20;
const MIN_PREFIX_CHARS = 16;
const MAX_DIMENSIONS = 64;
const PREFIX = randomUUID();
const REFERENCE_INDEX = new RegExp(`(?<=${PREFIX})\\d+`, "g");

/**
 * An entry in the table of a section. internal/record/docbuffer defines and explains these.
 * @typedef {object} Descriptor
 * @property {string} kind
 * @property {string} [dtype]
 * @property {number[]} [shape]
 * @property {string} [numpy]
 * @property {string} [json]
 * @property {string} [notation]
 * @property {boolean} [spelled]
 * @property {number} bytes
 */
/** @typedef {{prefix: string, buffers: Descriptor[]}} Table */
/** @typedef {{descriptor: Descriptor, data: Uint8Array}} Part */
/** @typedef {ArrayBufferView & {length: number, shape?: unknown}} TypedArray */
/** @typedef {{new (memory: ArrayBuffer): TypedArray, BYTES_PER_ELEMENT: number, name: string}} TypedArrayClass */

/** @type {Map<string | undefined, TypedArrayClass>} JavaScript has no class for the last four. */
const CLASSES = new Map(
  Object.entries({
    ...{ int8: Int8Array, int16: Int16Array, int32: Int32Array, int64: BigInt64Array },
    ...{ uint8: Uint8Array, uint16: Uint16Array, uint32: Uint32Array, uint64: BigUint64Array },
    ...{ float16: Float16Array, float32: Float32Array, float64: Float64Array },
    ...{ bool: Uint8Array, bfloat16: Uint16Array, complex64: Float32Array, complex128: Float64Array },
  }),
);
/** The first dtype of each class, by the name of the class. */
const DTYPES = new Map([...CLASSES].reverse().map(([dtype, { name }]) => [name, dtype]));
DTYPES.set(Uint8ClampedArray.name, "uint8");

/** @type {WeakMap<object, Descriptor>} The descriptors of the values that have arrived, for those that are passed on. */
const arrivals = new WeakMap();
/** @type {WeakMap<object, Part> | undefined} The lists that stand for arrays of dates, strings or records. */
let lists;
/** @type {Part[] | undefined} The buffers of the result that is being encoded. */
let collected;
let lastTable = { line: "", table: { prefix: "", buffers: /** @type {Descriptor[]} */ ([]) } };

// JSON.stringify calls toJSON before its replacer, and that of a Buffer makes an array with a number for each byte.
const bufferToJSON = Buffer.prototype.toJSON;
Buffer.prototype.toJSON = function () {
  return collected ? this : bufferToJSON.call(this);
};

/** @param {string | undefined} dtype */
function numbersPerItem(dtype) {
  return dtype?.startsWith("complex") ? 2 : 1;
}

/**
 * @param {unknown} shape
 * @returns {shape is number[]}
 */
function isShape(shape) {
  return Array.isArray(shape) && shape.length <= MAX_DIMENSIONS && shape.every((n) => Number.isInteger(n) && n >= 0);
}

/** @param {Descriptor} descriptor */
function isValid({ kind, dtype, shape = [], numpy, bytes }) {
  if (!isShape(shape) || !isShape([bytes])) return false;
  if (kind === "number") return dtype === "float64" && shape.length === 0 && bytes === Float64Array.BYTES_PER_ELEMENT;
  if (kind !== "array" && kind !== "tensor") return kind === "bytes" && !dtype && shape.length === 0;
  if (!dtype) return Boolean(numpy);
  const itemBytes = (CLASSES.get(dtype)?.BYTES_PER_ELEMENT ?? NaN) * numbersPerItem(dtype);
  return bytes === shape.reduce((product, length) => product * length, itemBytes);
}

/** @param {Descriptor[]} descriptors */
function sizeOf(descriptors) {
  return descriptors.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** A section of a request. */
export class Section {
  #table;
  /** @type {Buffer<ArrayBuffer>[]} */
  #data;
  /** @type {Buffer[]} The memory that is still to be filled. The next part is the last. */
  #missing;

  /** @param {string} line The first line, without its first byte. The constructor throws if that is not valid. */
  constructor(line) {
    if (line !== lastTable.line || line === "") {
      /** @type {Table} */
      const table = JSON.parse(line);
      const hasPrefix = typeof table.prefix === "string" && table.prefix.length >= MIN_PREFIX_CHARS;
      if (!hasPrefix || !table.buffers.every(isValid) || sizeOf(table.buffers) > MAX_DOCUMENT_BYTES) {
        throw new TypeError(`the table of a section is not valid: ${line.slice(0, 200)}`);
      }
      lastTable = { line, table };
    }
    this.#table = lastTable.table;
    this.#data = this.#table.buffers.map(({ bytes }) => Buffer.allocUnsafeSlow(bytes));
    this.#missing = this.#data.filter(({ length }) => length > 0).reverse();
  }

  get isComplete() {
    return this.#missing.length === 0;
  }

  /**
   * Copies missing data from an offset of chunk, and returns the offset after it.
   * @param {Buffer} chunk
   * @param {number} offset
   */
  fill(chunk, offset) {
    for (let memory; offset < chunk.length && (memory = this.#missing.pop());) {
      const count = chunk.copy(memory, 0, offset);
      offset += count;
      if (count < memory.length) this.#missing.push(memory.subarray(count));
    }
    return offset;
  }

  /**
   * Replaces the references in documents with their values.
   * @param {unknown[]} documents
   * @param {boolean} keepsData Otherwise the values use the section's memory, and a second call would see their changes.
   */
  restore(documents, keepsData) {
    const { prefix, buffers } = this.#table;
    const used = new Set();
    /** @type {object[]} */
    const containers = [documents];
    for (const container of containers) {
      for (const [key, item] of Object.entries(container)) {
        if (typeof item === "object" && item !== null) containers.push(item);
        if (typeof item !== "string" || !item.startsWith(prefix)) continue;
        const index = Number(item.slice(prefix.length));
        if (!buffers[index]) throw new RangeError(`the section has no buffer ${index}`);
        // Equal values share a buffer, but a change of one must not affect the other.
        const { buffer } = this.#data[index];
        Reflect.set(container, key, toValue(buffers[index], keepsData || used.has(index) ? buffer.slice() : buffer));
        used.add(index);
      }
    }
  }
}

/**
 * @param {Descriptor} descriptor
 * @param {ArrayBuffer} memory
 * @returns {unknown}
 */
function toValue(descriptor, memory) {
  const { dtype, shape = [], json } = descriptor;
  if (descriptor.kind === "number") return new Float64Array(memory)[0];
  if (json) {
    const list = JSON.parse(json);
    if (Array.isArray(list)) (lists ??= new WeakMap()).set(list, { descriptor, data: new Uint8Array(memory) });
    return list;
  }
  const Class = CLASSES.get(dtype);
  /** @type {TypedArray} */
  let value = Class ? new Class(memory) : Buffer.from(memory);
  // A bfloat16 is the upper half of a float32.
  if (dtype === "bfloat16") value = new Float32Array(Uint32Array.from(new Uint16Array(memory), (n) => n << 16).buffer);
  if (Class) value.shape = [...shape];
  arrivals.set(value, descriptor);
  return value;
}

/**
 * Returns a copy of the data of value, which the user's code may reuse, with its descriptor.
 * @param {ArrayBufferView | ArrayBufferLike} value
 * @param {boolean} spelled
 * @returns {Part}
 */
function toPart(value, spelled) {
  const isView = ArrayBuffer.isView(value);
  const view = isView ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : new Uint8Array(value);
  const data = view.slice();
  const arrival = arrivals.get(value);
  if (!types.isTypedArray(value) || Buffer.isBuffer(value)) {
    return { descriptor: arrival?.bytes === data.length ? arrival : { kind: "bytes", bytes: data.length }, data };
  }
  const { length, shape = [length / numbersPerItem(arrival?.dtype)] } = /** @type {TypedArray} */ (value);
  const own = { kind: "array", dtype: DTYPES.get(value[Symbol.toStringTag]), notation: "javascript", spelled };
  const part = { descriptor: { ...(arrival ?? own), shape: isShape(shape) ? shape : [-1], bytes: data.length }, data };
  if (arrival?.dtype === "bfloat16") narrowToBfloat16(part);
  if (!isValid(part.descriptor)) throw new TypeError(`an array of ${length} numbers cannot have the shape [${shape}]`);
  return part;
}

/**
 * Undoes the widening of an array that has arrived as bfloat16, unless that would round a number.
 * @param {Part} part
 */
function narrowToBfloat16(part) {
  const words = new Uint32Array(part.data.buffer);
  if (words.every((word) => (word & 0xffff) === 0)) {
    part.data = new Uint8Array(Uint16Array.from(words, (word) => word >>> 16).buffer);
    part.descriptor.bytes = part.data.length;
  } else {
    part.descriptor.dtype = "float32";
  }
}

/**
 * Returns the reference for a value that is bytes, an array, NaN or an infinity, within encodeWithBuffers. Otherwise it
 * returns undefined.
 * @param {object | number} value
 * @param {boolean} spelled The text of a new array spells NaN and infinity as a Parquet tap does.
 */
export function referTo(value, spelled) {
  if (!collected) return undefined;
  let part;
  if (typeof value === "number") {
    const data = new Uint8Array(Float64Array.of(value).buffer);
    part = { descriptor: { kind: "number", dtype: "float64", bytes: data.length }, data };
  } else if (Array.isArray(value)) {
    part = lists?.get(value);
    if (!part || JSON.stringify(value) !== JSON.stringify(JSON.parse(String(part.descriptor.json)))) return undefined;
  } else if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value)) {
    part = toPart(value, spelled);
  } else {
    return undefined;
  }
  return PREFIX + (collected.push(part) - 1);
}

/**
 * Returns the rows of a typed array whose shape has several dimensions. Any other list is returned as it is.
 * @param {Iterable<unknown>} list
 * @returns {Iterable<unknown>}
 */
export function rowsOf(list) {
  const shape = types.isTypedArray(list) && Reflect.get(list, "shape");
  if (!types.isTypedArray(list) || !isShape(shape) || shape.length < 2) return list;
  const length = list.length / shape[0];
  const rowAt = (/** @type {number} */ index) => list.subarray(index * length, (index + 1) * length);
  return Array.from({ length: shape[0] }, (_, index) => Object.assign(rowAt(index), { shape: shape.slice(1) }));
}

/** JSON text with references, and the buffers to which they refer. */
export class BufferedText {
  /**
   * @param {string} text
   * @param {Part[]} parts
   */
  constructor(text, parts) {
    this.text = text;
    this.parts = parts;
    const descriptors = parts.map(({ descriptor }) => descriptor);
    /** The bytes of all data. */
    this.size = sizeOf(descriptors);
    this.table = JSON.stringify({ prefix: PREFIX, buffers: descriptors });
  }

  /** Returns the bytes of the section. */
  section() {
    const line = Buffer.from(` ${this.table}\n`);
    line[0] = SECTION_START;
    return [line, ...this.parts.map(({ data }) => data)];
  }

  toString() {
    return this.text;
  }
}

/** @typedef {string | BufferedText} Body */

/**
 * Encodes a value with an encoder that calls referTo.
 * @param {(value: unknown) => string} encode
 * @param {unknown} value
 * @returns {Body}
 */
export function encodeWithBuffers(encode, value) {
  collected = [];
  try {
    const text = encode(value);
    return collected.length > 0 ? new BufferedText(text, collected) : text;
  } finally {
    collected = undefined;
  }
}

/**
 * Returns one body for several lines, which then share the indexes of one section.
 * @param {Body[]} lines
 * @param {string} [end]
 * @returns {Body}
 */
export function joinLines(lines, end = "") {
  /** @type {Part[]} */
  const parts = [];
  const texts = lines.map((line) => {
    if (typeof line === "string") return line;
    const text = line.text.replace(REFERENCE_INDEX, (index) => String(Number(index) + parts.length));
    for (const part of line.parts) parts.push(part);
    return text;
  });
  const text = texts.join("\n") + end;
  return parts.length > 0 ? new BufferedText(text, parts) : text;
}
