/**
 * Returns the value of a JSON document, or throws a SyntaxError.
 * @param {string} json
 * @param {boolean} [keepsDigits] Makes a LongNumber of each decimal that a number would round.
 * @returns {unknown}
 */
export declare function decode(json: string, keepsDigits?: boolean): unknown;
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
 * Like encode, but spells NaN and infinity as a Parquet tap does, and keeps the sign of zero.
 * @param {unknown} value
 * @returns {string}
 */
export declare function encodeWithSpecialFloats(value: unknown): string;
/**
 * @param {unknown} value
 * @returns {value is Iterable<number | bigint>}
 */
export declare function isTypedArray(value: unknown): value is Iterable<number | bigint>;
export {};
