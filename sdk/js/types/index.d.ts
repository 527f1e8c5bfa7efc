export { Client, Job } from "./client.js";
export * from "./errors.js";
export * from "./worker.js";
