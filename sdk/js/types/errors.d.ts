/** The base class of the client's errors. */
export declare class WeirError extends Error {
    name: string;
}
/** No node has responded. A job that was being submitted may have been accepted. */
export declare class Unreachable extends WeirError {
}
/** The job has not ended in time, and is still in the cluster. */
export declare class TimeoutError extends WeirError {
}
/** The job has ended, but its result has left the cluster's history. */
export declare class ResultGone extends WeirError {
}
/** A node has responded with an HTTP error. */
export declare class RequestRejected extends WeirError {
    status: number;
    /**
     * @param {string} message
     * @param {number} status
     */
    constructor(message: string, status: number);
}
/** A job has ended in the state "failed", "timed out" or "cancelled". */
export declare class JobFailed extends WeirError {
    jobId: string;
    state: string;
    /**
     * @param {string} message
     * @param {string} jobId
     * @param {string} state
     */
    constructor(message: string, jobId: string, state: string);
}
