/**
 * Returns the value of a JSON document, or throws a SyntaxError.
 * @param {string} json
 * @returns {unknown}
 */
export declare function decode(json: string): unknown;
/**
 * Returns a value as one line of JSON, or throws a TypeError that names the field which has no JSON form.
 * @param {unknown} value
 * @returns {string}
 */
export declare function encode(value: unknown): string;
/**
 * @param {unknown} value
 * @returns {value is Iterable<number | bigint>}
 */
export declare function isTypedArray(value: unknown): value is Iterable<number | bigint>;
