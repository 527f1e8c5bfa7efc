/**
 * Returns the value of a JSON document, or throws a SyntaxError.
 * @param {string} json
 * @param {boolean} [keepsDigits] Makes a LongNumber of each decimal that a number would round.
 * @returns {unknown}
 */
export declare function decode(json: string, keepsDigits?: boolean): unknown;
/**
 * Returns valid JSON with the result of replace for each of its numbers.
 * @param {string} json
 * @param {(token: string) => string} replace
 */
export declare function replaceNumbers(json: string, replace: (token: string) => string): string;
/** @type {(value: object | number, spelled: boolean) => string | undefined} */
declare let referTo: (value: object | number, spelled: boolean) => string | undefined;
/**
 * Lets a runner replace bytes and arrays with references. A client has no such function, and sends arrays as lists.
 * @param {typeof referTo} refer
 */
export declare function setBufferCollector(refer: typeof referTo): void;
/**
 * Returns a value as one line of JSON, or throws a TypeError that names the field which has no JSON form.
 * @param {unknown} value
 * @returns {string}
 */
export declare function encode(value: unknown): string;
/**
 * Like encode, but with a substitute for each value for which refer returns one.
 * @param {unknown} value
 * @param {boolean} spellsFloats Keeps the sign of zero, and gives arrays the text of a Parquet tap.
 * @param {(holder: Record<string, unknown>, key: string) => unknown} refer
 * @returns {string}
 */
export declare function encodeWithReferences(value: unknown, spellsFloats: boolean, refer: (holder: Record<string, unknown>, key: string) => unknown): string;
/**
 * @param {unknown} value
 * @returns {value is Iterable<number | bigint>}
 */
export declare function isTypedArray(value: unknown): value is Iterable<number | bigint>;
export {};
