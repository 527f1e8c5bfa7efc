/** The longest time for which a node is asked to delay its response until a job has ended. */
export declare const POLL_MS = 10000;
/** A node allows 768 concurrent requests for one token, so further ones wait in the client. */
export declare const MAX_REQUESTS = 512;
export type Request = {
    method: string;
    path: string;
    body?: string;
    /**
     * A time of performance.now.
     */
    deadline?: number;
    signal?: AbortSignal;
};
/**
 * @typedef {object} Request
 * @property {string} method
 * @property {string} path
 * @property {string} [body]
 * @property {number} [deadline] A time of performance.now.
 * @property {AbortSignal} [signal]
 */
/** The connections to one cluster. Without addresses, that is the cluster of the local nodes. */
export declare class Transport {
    #private;
    /**
     * @param {string[]} addresses
     * @param {string} token
     * @param {number} retryMs
     */
    constructor(addresses: string[], token: string, retryMs: number);
    /**
     * Returns the JSON response to a request that is safe to repeat.
     * @param {Request} request
     */
    request(request: Request): Promise<Record<string, unknown>>;
}
