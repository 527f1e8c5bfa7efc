// The names that a worker function may use. The runner recognizes the errors by their names, and DROP by its key, so
// they may come from any version of this package.

/** Makes the current document a dead letter without further attempts. */
export class BadDocument extends Error {
  static {
    this.prototype.name = "BadDocument";
  }
}

/** Makes weir try the document again later, without counting an attempt. */
export class Retry extends Error {
  static {
    this.prototype.name = "Retry";
  }
}

/** The result that drops a document even under `output: merge`, where undefined passes it on unchanged. */
export const DROP = Symbol.for("weir.drop");

/**
 * The last argument of a function that requires one.
 * @typedef {object} Context
 * @property {Record<string, unknown>} args The role's args.
 * @property {number} attempt The number of this attempt. For a batch, the highest of its documents.
 * @property {string | null} key
 * @property {Record<string, string>} headers
 * @property {string | null} jobId
 * @property {() => void} heartbeat Restarts the role's deadline.
 * @property {AbortSignal} signal Aborts when weir cancels an overdue async call. Pass it on, as to fetch.
 * @property {Context[]} batch For a batch, the context of each document. The batch has no key, headers or job ID.
 */
