// Calls the user's function for a record or a batch, and responds with its results.
//
// A record gets no output until all of its calls have succeeded, so that weir can retry it, or split it into lines.

import { isDeepStrictEqual } from "node:util";

import { decode, isTypedArray } from "./codec.js";
import { formatError, hasErrorName, isBug } from "./failures.js";
import { announceConcurrency, Call, respond } from "./frames.js";
import { RowCodec } from "./numbers.js";
import { BadDocument, DROP } from "./worker.js";

// The outputs of a block are joined into records of about this length, whose frames fit any record-max.
const BLOCK_CHARS = 1 << 14;
// The outputs of a generator wait in memory, so an endless one must fail.
const MAX_GENERATED_CHARS = 64 << 20;
// With the setting aligns_results, these mark the lines of a block's response.
const NO_RESULT = "=";
const DROPPED_RESULT = "!";
const FURTHER_RESULT = "+";

/** @typedef {import("./frames.js").Frame} Frame */
/** @typedef {import("./worker.js").Context} Context */
/** @typedef {(...parameters: unknown[]) => unknown} WorkerFunction */
/** @typedef {(result: unknown) => string} Encoder */
/** @typedef {string | typeof DROP | undefined} Output The JSON of a result, or the reason why there is none. */
/**
 * The role's settings. internal/worker/function defines them.
 * @typedef {object} Settings
 * @property {string} file
 * @property {string} name
 * @property {number} record_max
 * @property {boolean} one_call
 * @property {boolean} tombstones
 * @property {string} missing_file_hint
 * @property {string} args
 * @property {boolean} stops_at_bug
 * @property {boolean} output_files
 * @property {boolean} has_result_port
 * @property {boolean} reports_imports
 * @property {boolean} aligns_results
 * @property {boolean} merges
 * @property {boolean} gives_back
 */

/** Handles the requests of one process. */
export class Caller {
  #function;
  #settings;
  #codec;
  #args;
  #takesContext;
  /** @type {Map<number, Call>} The calls that weir may cancel, by the ID of their record. */
  #suspended = new Map();
  /** @type {Set<Frame[]>} The batches whose calls have not ended. */
  #openBatches = new Set();

  /**
   * @param {WorkerFunction} workerFunction
   * @param {Settings} settings
   * @param {import("./numbers.js").Columns | null} columns
   */
  constructor(workerFunction, settings, columns) {
    this.#function = workerFunction;
    this.#settings = settings;
    this.#codec = new RowCodec(columns);
    this.#args = /** @type {Context["args"]} */ (decode(settings.args || "{}"));
    // length does not count a parameter with a default, as in (doc, { args } = {}).
    this.#takesContext = workerFunction.length > (settings.output_files ? 2 : 1) || settings.args !== "";
  }

  /**
   * Completes or fails each frame of a request.
   * @param {Frame[]} frames
   */
  handle(frames) {
    return frames[0].last === undefined ? this.#handleRecord(frames[0]) : this.#handleBatch(frames);
  }

  /**
   * Cancels the call for a record, and reports whether it was still open.
   * @param {number} id
   */
  cancel(id) {
    this.#suspended.get(id)?.cancel();
    return this.#suspended.delete(id);
  }

  /**
   * Stops the run if an error that ends the process, as from a timer, is a bug. Any open record can carry that.
   * @param {unknown} error
   */
  reportUncaught(error) {
    const id = [...this.#suspended.keys()][0] ?? [...this.#openBatches][0]?.[0].id;
    if (id !== undefined && isBug(error) && this.#settings.stops_at_bug) this.#fail([{ id, attempt: 0 }], error);
  }

  /** @param {Frame} frame */
  async #handleRecord(frame) {
    const call = new Call(frame);
    let hasSuspended = false;
    try {
      const documents = parseRecord(frame, this.#codec);
      if (documents.length > 1 && this.#settings.one_call) {
        throw new BadDocument("the record has several documents, and idempotent: false allows only one call for it");
      }
      const context = new CallContext(frame, call, this.#args);
      /** @type {Output[]} */
      const outputs = [];
      const isAligned = this.#settings.aligns_results && documents.length > 1;
      /** @type {unknown[] | undefined} */
      let originals;
      for (const [index, document] of documents.entries()) {
        const firstOutput = outputs.length;
        const encode = this.#codec.encoderFor(document);
        let result = this.#call(document, context, frame.directory);
        if (!hasSuspended && (isThenable(result) || isAsyncIterable(result))) {
          hasSuspended = true;
          this.#suspended.set(frame.id, call);
          announceConcurrency(frame);
        }
        // Without an await, a synchronous function finishes one record before it starts the next.
        if (isThenable(result)) result = await result;
        if (isAsyncIterable(result)) {
          const add = this.#collector(outputs, call, () => encode);
          for await (const item of result) {
            if (call.isCancelled) break;
            add(item);
          }
        } else if (isIterator(result)) {
          const add = this.#collector(outputs, call, () => encode);
          for (const item of result) add(item);
        } else if (this.#settings.merges && (result === undefined || result === null)) {
          originals ??= parseRecord(frame, this.#codec);
          outputs.push(this.#changesOf(document, originals[index], encode));
        } else {
          outputs.push(this.#toOutput(result, encode));
        }
        if (call.isCancelled) return;
        if (isAligned) for (const line of align(outputs.splice(firstOutput))) outputs.push(line);
        call.heartbeat();
      }
      this.#complete(frame, outputs, documents.length);
    } catch (error) {
      if (!call.isCancelled) this.#fail([frame], error);
    } finally {
      call.end();
      if (hasSuspended) this.#suspended.delete(frame.id);
    }
  }

  /** @param {Frame[]} received */
  async #handleBatch(received) {
    /** @type {Frame[]} */
    const frames = [];
    /** @type {unknown[]} */
    const documents = [];
    for (const frame of received) {
      try {
        const parsed = parseRecord(frame, this.#codec);
        if (parsed.length > 1) throw new BadDocument("the record has several documents, but is one item of a batch");
        if (parsed.length === 0) this.#complete(frame, [], 0);
        else frames.push(frame);
        documents.push(...parsed);
      } catch (error) {
        this.#fail([frame], error);
      }
    }
    if (frames.length === 0) return;
    this.#openBatches.add(frames);
    try {
      const encoders = documents.map((document) => this.#codec.encoderFor(document));
      const outputs = await this.#callBatch(frames, [...documents], encoders); // The function may change its list.
      for (const [index, frame] of this.#settings.merges ? frames.entries() : []) {
        outputs[index] ??= this.#changesOf(documents[index], parseRecord(frame, this.#codec)[0], encoders[index]);
      }
      frames.forEach((frame, index) => this.#complete(frame, [outputs[index]], 1));
    } catch (error) {
      this.#fail(frames, error);
    } finally {
      this.#openBatches.delete(frames);
    }
  }

  /**
   * @param {Frame[]} frames
   * @param {unknown[]} documents
   * @param {Encoder[]} encoders One for each document.
   */
  async #callBatch(frames, documents, encoders) {
    const call = new Call(frames[0]);
    const batch = frames.map((frame) => new CallContext(frame, call, this.#args));
    const attempt = Math.max(...frames.map((frame) => frame.attempt));
    /** @type {Output[]} */
    const outputs = [];
    const nextEncoder = () => encoders[outputs.length] ?? encoders[0]; // A surplus result fails the batch.
    try {
      const result = await this.#call(documents, new CallContext({ attempt }, call, this.#args, batch));
      if (isAsyncIterable(result) || isIterator(result)) {
        const add = this.#collector(outputs, call, nextEncoder);
        for await (const item of result) add(item);
      } else if (Array.isArray(result) || isTypedArray(result)) {
        for (const item of await Promise.all(result)) outputs.push(this.#toOutput(item, nextEncoder()));
      } else {
        throw new TypeError(`with batch, the function must return a list, not ${typeof result}`);
      }
    } finally {
      call.end();
    }
    if (outputs.length !== frames.length) {
      throw new RangeError(`the function returned ${outputs.length} results for a batch of ${frames.length}`);
    }
    return outputs;
  }

  /**
   * @param {unknown} input
   * @param {Context} context
   * @param {string} [directory]
   */
  #call(input, context, directory) {
    const workerFunction = this.#function; // A call as a method would pass this object on.
    if (directory === undefined) return this.#takesContext ? workerFunction(input, context) : workerFunction(input);
    return this.#takesContext ? workerFunction(input, directory, context) : workerFunction(input, directory);
  }

  /**
   * Returns a function that adds a generator's item to outputs. It encodes immediately, since the item may be reused.
   * @param {Output[]} outputs
   * @param {Call} call
   * @param {() => Encoder} nextEncoder
   * @returns {(item: unknown) => void}
   */
  #collector(outputs, call, nextEncoder) {
    let totalChars = 0;
    return (item) => {
      const output = this.#toOutput(item, nextEncoder());
      outputs.push(output);
      totalChars += String(output).length + 1;
      if (totalChars > MAX_GENERATED_CHARS) {
        throw new BadDocument(`the generator yielded more than ${MAX_GENERATED_CHARS >> 20} MiB`);
      }
      call.heartbeat();
    };
  }

  /**
   * @param {unknown} result
   * @param {Encoder} encode
   * @returns {Output}
   */
  #toOutput(result, encode) {
    if (result === undefined || result === null) return undefined;
    if (this.#settings.output_files && !this.#settings.has_result_port) return undefined; // Only the files count.
    if (result === DROP) return DROP;
    let text;
    try {
      text = encode(result);
    } catch (cause) {
      // The call has been carried out, so a retry would only repeat its effects.
      throw new BadDocument("the result cannot be encoded", { cause });
    }
    this.#checkSize(text);
    return text;
  }

  /**
   * Returns what `output: merge` takes for the output of a function that has returned nothing, given its argument.
   * @param {unknown} argument
   * @param {unknown} original
   * @param {Encoder} encode
   * @returns {Output}
   */
  #changesOf(argument, original, encode) {
    if (isDeepStrictEqual(argument, original)) return undefined;
    if (Array.isArray(argument)) return this.#toOutput(argument, encode);
    const before = new Map(Object.entries(Object(original)));
    const after = new Map(Object.entries(Object(argument)));
    for (const name of before.keys()) {
      if (after.get(name) !== undefined) continue;
      const advice = "use output: replace, and return the document";
      throw new BadDocument(`output: merge cannot remove the field '${name}': ${advice}`);
    }
    const changes = [...after].filter(([name, value]) => !isDeepStrictEqual(value, before.get(name)));
    return this.#toOutput(Object.fromEntries(changes), encode);
  }

  /** @param {string} text */
  #checkSize(text) {
    if (Buffer.byteLength(text) > this.#settings.record_max) {
      throw new BadDocument(`the result has more than ${this.#settings.record_max} bytes: raise record-max`);
    }
  }

  /**
   * @param {Frame} frame
   * @param {Output[]} outputs
   * @param {number} documentCount
   */
  #complete(frame, outputs, documentCount) {
    let bodies = outputs.filter((output) => typeof output === "string");
    if (this.#settings.tombstones && isTombstone(frame)) {
      bodies = [""];
    } else if (bodies.length === 0) {
      respond(frame, { done: true, drop: outputs.includes(DROP) || undefined });
    } else if (frame.header?.["weir-record"] === "file" && bodies.length > 1) {
      bodies = [`${bodies.join("\n")}\n`]; // Files of one name would replace each other.
      this.#checkSize(bodies[0]);
    } else if (documentCount > 1) {
      bodies = [...joinIntoBlocks(bodies)];
    }
    bodies.forEach((body, index) => respond(frame, { body, done: index === bodies.length - 1 || undefined }));
  }

  /**
   * @param {Frame[]} frames
   * @param {unknown} error
   */
  #fail(frames, error) {
    /** @type {Record<string, string | boolean>} */
    const fields = { error: formatError(error, this.#settings.missing_file_hint) };
    if (hasErrorName(error, "Retry")) fields.retry = true;
    else if (isBug(error) && this.#settings.stops_at_bug) fields.bug = true;
    else if (frames.length > 1) fields.split = true;
    else if (hasErrorName(error, "BadDocument")) fields.poison = true;
    for (const frame of frames) respond(frame, fields);
  }
}

/**
 * Returns the documents of a record: its path, or its body if that is one JSON value, or else its lines.
 * @param {Frame} frame
 * @param {RowCodec} codec
 */
function parseRecord({ body, path }, codec) {
  if (path !== undefined) return [path];
  if (body === undefined)
    throw new BadDocument("not a JSON document: the record is not UTF-8: set encoding on the tap");
  try {
    return [codec.decode(body)];
  } catch {
    const lines = body.split("\n").filter((line) => /[^ \t\r\ufeff]/.test(line));
    try {
      return lines.map((line) => codec.decode(line));
    } catch (cause) {
      throw new BadDocument("not a JSON document", { cause });
    }
  }
}

/**
 * Returns the lines that stand for the outputs of one call in the response to a block.
 * @param {Output[]} outputs
 */
function align(outputs) {
  const bodies = outputs.filter((output) => typeof output === "string");
  if (bodies.length === 0) return [outputs.includes(DROP) ? DROPPED_RESULT : NO_RESULT];
  return bodies.map((body, index) => (index === 0 ? body : FURTHER_RESULT + body));
}

/** @param {Frame} frame */
function isTombstone({ body, header }) {
  return body === "" && header?.["weir-value"] === "null";
}

/** @implements {Context} */
class CallContext {
  #call;

  /**
   * @param {Omit<Frame, "id">} frame
   * @param {Call} call
   * @param {Context["args"]} args
   * @param {Context[]} batch
   */
  constructor({ attempt, key, header = {} }, call, args, batch = []) {
    this.#call = call;
    this.args = args;
    this.attempt = attempt;
    this.key = key ?? null;
    this.headers = header;
    this.jobId = header["weir-job"] ?? null;
    this.heartbeat = () => call.heartbeat();
    this.batch = batch;
  }

  get signal() {
    return this.#call.signal;
  }
}

/** @param {unknown} value */
function isThenable(value) {
  return typeof Object(value).then === "function";
}

/**
 * @param {unknown} value
 * @returns {value is AsyncIterable<unknown>}
 */
function isAsyncIterable(value) {
  return Symbol.asyncIterator in Object(value);
}

/**
 * Reports whether a value is a generator or another iterator, as opposed to a collection.
 * @param {unknown} value
 * @returns {value is Iterable<unknown>}
 */
function isIterator(value) {
  return typeof Object(value).next === "function" && Symbol.iterator in Object(value);
}

/** @param {string[]} lines */
function* joinIntoBlocks(lines) {
  const text = `${lines.join("\n")}\n`;
  for (let start = 0; start < text.length;) {
    const end = text.indexOf("\n", Math.min(start + BLOCK_CHARS, text.length - 1));
    yield text.slice(start, end);
    start = end + 1;
  }
}
