// The errors of the client.

/** The base class of the client's errors. */
export class WeirError extends Error {
  name = this.constructor.name;
}

/** No node has responded. A job that was being submitted may have been accepted. */
export class Unreachable extends WeirError {}

/** The job has not ended in time, and is still in the cluster. */
export class TimeoutError extends WeirError {}

/** The job has ended, but its result has left the cluster's history. */
export class ResultGone extends WeirError {}

/** A node has responded with an HTTP error. */
export class RequestRejected extends WeirError {
  /**
   * @param {string} message
   * @param {number} status
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** A job has ended in the state "failed", "timed out" or "cancelled". */
export class JobFailed extends WeirError {
  /**
   * @param {string} message
   * @param {string} jobId
   * @param {string} state
   */
  constructor(message, jobId, state) {
    super(message);
    this.jobId = jobId;
    this.state = state;
  }
}
