// JSON that passes between a client and the engine, with a few fields changed.
import * as z from 'zod'
import { isJsonObject } from '#mesh/base/json.ts'
import { orNull } from '#mesh/base/mesh-error.ts'

/**
 * The global `JSON`, typed with `rawJSON` and the reviver's source text. Node has both, but
 * TypeScript does not declare them yet.
 */
const losslessJson = JSON as unknown as {
  parse(
    text: string,
    reviver: (key: string, value: unknown, context: { source: string }) => unknown,
  ): unknown
  rawJSON(text: string): unknown
}

/** Parses JSON and keeps the digits of 64-bit integers, such as ulimits. Null if it is malformed. */
export function parseLossless(body: Buffer): unknown {
  return orNull(() =>
    losslessJson.parse(body.toString(), (_key, value, { source }) =>
      typeof value === 'number' && !Number.isSafeInteger(value)
        ? losslessJson.rawJSON(source)
        : value,
    ),
  )
}

/** Serialises what `parseLossless` has returned. */
export const toBody = (value: object): Buffer => Buffer.from(JSON.stringify(value))

/** The schema of an object that keeps unknown fields. As Go's `encoding/json` does, it reads a key in any case. */
export function goStruct<Shape extends z.ZodRawShape>(shape: Shape) {
  const names = new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name]))
  const rename = ([key, value]: [string, unknown]) => [names.get(key.toLowerCase()) ?? key, value]
  return z.preprocess(
    (value) =>
      isJsonObject(value) ? Object.fromEntries(Object.entries(value).map(rename)) : value,
    z.looseObject(shape),
  )
}
