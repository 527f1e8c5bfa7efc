// Tells weir which of the user's own modules the process has loaded, and what else it has read.
//
// bootstrap.js sees each module just before Node reads it, and records its path and hash.

/** @typedef {{path: string, sha256: string}} Import */
/** @type {Import[]} */
let unreported = [];

/** @param {Import[]} imports The list to which bootstrap.js appends. */
export function watchImports(imports) {
  unreported = imports;
}

/** @type {object[]} */
const unreportedReads = [];

/** @param {{kind: string, name: string, time_ms?: number}} notice */
export function reportRead(notice) {
  unreportedReads.push({ runner: "read", read: { ...notice, name: notice.name.toWellFormed() } });
}

/** Returns the messages about what is new since the last call. */
export function takeNewMessages() {
  const imports = unreported.splice(0).map((module) => ({ runner: "imported", modules: [module] }));
  return [...imports, ...unreportedReads.splice(0)];
}
