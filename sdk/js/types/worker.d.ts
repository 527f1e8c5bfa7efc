/** Makes the current document a dead letter without further attempts. */
export declare class BadDocument extends Error {
}
/** Makes weir try the document again later, without counting an attempt. */
export declare class Retry extends Error {
}
/** The result that drops a document even under `output: merge`, where undefined passes it on unchanged. */
export declare const DROP: unique symbol;
export type Context = {
    /**
     * The role's args.
     */
    args: Record<string, unknown>;
    /**
     * The number of this attempt. For a batch, the highest of its documents.
     */
    attempt: number;
    key: string | null;
    headers: Record<string, string>;
    jobId: string | null;
    /**
     * Restarts the role's deadline.
     */
    heartbeat: () => void;
    /**
     * Aborts when weir cancels an overdue async call. Pass it on, as to fetch.
     */
    signal: AbortSignal;
    /**
     * For a batch, the context of each document. The batch has no key, headers or job ID.
     */
    batch: Context[];
};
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
