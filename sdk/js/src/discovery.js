// Finds the sockets of local nodes, by the same rules as the command `weir`.

import { accessSync, constants, existsSync, lstatSync, readdirSync } from "node:fs";
import { dirname, join } from "node:path";

import { WeirError } from "./errors.js";

const SERVICE_SOCKET = "/run/weir/node.sock";

/** Returns the directory in which this user's nodes create their sockets. */
export function socketDirectory() {
  const runtimeDir = process.env.XDG_RUNTIME_DIR;
  if (runtimeDir && isWritableOrCreatable(join(runtimeDir, "weir"))) return join(runtimeDir, "weir");
  return join(process.env.TMPDIR || "/tmp", `weir-${process.getuid?.()}`);
}

/** Returns the addresses of this user's nodes, including any that were killed. */
export function userAddresses() {
  const directory = socketDirectory();
  if (!existsSync(directory)) return [];
  const info = lstatSync(directory);
  const isPrivate = info.uid === process.getuid?.() && (info.mode & 0o077) === 0;
  if (!info.isDirectory() || !isPrivate) {
    throw new WeirError(`${directory} must be a directory that only you can access`);
  }
  const names = readdirSync(directory).filter((name) => name.endsWith(".sock"));
  return names.sort().map((name) => `unix:${join(directory, name)}`);
}

/** Returns the address of the system service, unless a custom XDG_RUNTIME_DIR selects other nodes. */
export function serviceAddresses() {
  const runtimeDir = process.env.XDG_RUNTIME_DIR;
  return !runtimeDir || runtimeDir === `/run/user/${process.getuid?.()}` ? [`unix:${SERVICE_SOCKET}`] : [];
}

/**
 * @param {string} path
 * @returns {boolean}
 */
function isWritableOrCreatable(path) {
  if (!existsSync(path) && dirname(path) !== path) return isWritableOrCreatable(dirname(path));
  try {
    accessSync(path, constants.W_OK | constants.X_OK);
    return true;
  } catch {
    return false;
  }
}
