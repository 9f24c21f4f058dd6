/** A JSON value (RFC 8259). Catalog objects and the values of gossiped records have this type. */
export type Json = null | boolean | number | string | readonly Json[] | JsonObject

/** A JSON object. A property whose value is `undefined` is omitted when it is serialised. */
export interface JsonObject {
  readonly [key: string]: Json | undefined
}

/** Whether a JSON value is an object, and neither null nor an array. */
export const isJsonObject = (value: unknown): value is JsonObject =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/**
 * Parses JSON. Returns `undefined` for malformed text, because the parser's error would quote the
 * text.
 */
export function tryParseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** Parses a JSON object. Returns null for malformed text and for any other JSON value. */
export function parseJsonObject(text: string): Readonly<Record<string, unknown>> | null {
  const value = tryParseJson(text)
  return isJsonObject(value) ? value : null
}
