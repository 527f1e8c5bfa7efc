import { Transport } from "./transport.js";
export type JobStatus = {
    state: string;
    result?: unknown;
    failure?: {
        role?: string;
        reason?: string;
    };
    gone?: boolean;
};
/** @typedef {{state: string, result?: unknown, failure?: {role?: string, reason?: string}, gone?: boolean}} JobStatus */
/** A submitted job. Get one from Client.submit or Client.job. */
export declare class Job {
    #private;
    pipeline: string;
    id: string;
    /**
     * @param {Transport} transport
     * @param {string} pipeline
     * @param {string} id
     * @param {JobStatus} status
     */
    constructor(transport: Transport, pipeline: string, id: string, status: JobStatus);
    /**
     * Waits for the job's result: an array if there are several, and null if there is none. Rejects with JobFailed if the
     * job did not succeed, and with ResultGone if the cluster has deleted its result. A timeout leaves the job running.
     * @param {{timeout?: number, signal?: AbortSignal}} [options]
     * @returns {Promise<unknown>}
     */
    result({ timeout, signal }?: {
        timeout?: number;
        signal?: AbortSignal;
    }): Promise<unknown>;
    /** Reports whether the job has ended, without waiting. */
    done(): Promise<boolean>;
    /** Cancels the job. Resolves to false if it has already ended in another way. */
    cancel(): Promise<boolean>;
}
/** A client for the jobs of one cluster. Its idle connections do not keep the process alive. */
export declare class Client {
    #private;
    /**
     * @param {object} [options]
     * @param {string | string[]} [options.addr] unix:PATH or [https://]HOST:PORT, or the addresses of several nodes. The
     * default is WEIR_ADDR, and then your nodes on this machine.
     * @param {string} [options.token] The default is WEIR_TOKEN.
     * @param {number} [options.retryTimeout] How long a request is repeated while its node is lost, the cluster has no
     * leader, or the pipeline is full.
     */
    constructor(options?: {
        addr?: string | string[];
        token?: string;
        retryTimeout?: number;
    });
    /**
     * Stores a job in the cluster. It starts after its delay, and before waiting jobs of a lower priority. Submitting an
     * id again with the same document returns the existing job. The default is a random ID.
     * @param {string} pipeline
     * @param {unknown} doc
     * @param {{id?: string, delay?: number, priority?: number}} [options]
     */
    submit(pipeline: string, doc: unknown, { id, delay, priority }?: {
        id?: string;
        delay?: number;
        priority?: number;
    }): Promise<Job>;
    /**
     * Fetches the job with that ID, which another process may have submitted. Rejects with RequestRejected, with the
     * status 404, if the pipeline has no such job.
     * @param {string} pipeline
     * @param {string} id
     */
    job(pipeline: string, id: string): Promise<Job>;
    /**
     * Yields the result of a job for each document, in order, with at most bufferSize jobs open. The first failure throws
     * JobFailed. When the iteration ends early, the open jobs continue in the cluster.
     * @param {string} pipeline
     * @param {Iterable<unknown> | AsyncIterable<unknown>} docs
     * @param {{bufferSize?: number}} [options]
     * @returns {AsyncGenerator<unknown, void, undefined>}
     */
    map(pipeline: string, docs: Iterable<unknown> | AsyncIterable<unknown>, { bufferSize }?: {
        bufferSize?: number;
    }): AsyncGenerator<unknown, void, undefined>;
}
