/** Returns the directory in which this user's nodes create their sockets. */
export declare function socketDirectory(): string;
/** Returns the addresses of this user's nodes, including any that were killed. */
export declare function userAddresses(): string[];
/** Returns the address of the system service, unless a custom XDG_RUNTIME_DIR selects other nodes. */
export declare function serviceAddresses(): string[];
