// A client for weir's jobs, and the names that worker functions use.

export { Client, Job } from "./client.js";
export * from "./errors.js";
export * from "./worker.js";
