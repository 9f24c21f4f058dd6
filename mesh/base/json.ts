/** A JSON value (RFC 8259). Catalog objects and the values of gossiped records have this type. */
export type Json = null | boolean | number | string | readonly Json[] | JsonObject

/** A JSON object. A property whose value is `undefined` is omitted when it is serialised. */
export interface JsonObject {
  readonly [key: string]: Json | undefined
}
