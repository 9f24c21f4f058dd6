// Generates values from the product's own schemas, so that a new field is sent without a change here.
import * as z from 'zod'
import type { Random } from '#mesh/base/random.ts'

type Schema = z.core.JSONSchema.JSONSchema

const converted = new WeakMap<z.ZodType, Schema>()
const maxAttempts = 1000

/** Returns one of the items. */
export const pick = <Item>(items: readonly Item[], random: Random): Item =>
  items[random.below(items.length)] as Item

/**
 * Returns a value that `schema` accepts. Its numbers are often extreme, and its texts are from `texts`.
 *
 * @throws Error if no such value is found, as for a pattern that none of `texts` matches.
 */
export function arbitrary<Value>(
  schema: z.ZodType<Value>,
  random: Random,
  texts: readonly string[],
): Value {
  const json = converted.getOrInsertComputed(schema, () => z.toJSONSchema(schema, { io: 'input' }))
  for (let attempt = 0; attempt < maxAttempts; attempt++) {
    const value = generate(json, random, texts)
    if (schema.safeParse(value).success) return value as Value
  }
  throw new Error(`found no value for ${JSON.stringify(json)}`)
}

function generate(schema: Schema, random: Random, texts: readonly string[]): unknown {
  const next = (inner: unknown): unknown => generate(inner as Schema, random, texts)
  const choices = schema.anyOf ?? schema.oneOf
  if (choices !== undefined) return next(pick(choices, random))
  if (schema.const !== undefined) return schema.const
  if (schema.enum !== undefined) return pick(schema.enum, random)
  switch (schema.type) {
    case 'boolean':
      return random.below(4) > 0
    case 'integer':
    case 'number': {
      const { minimum = -1e308, maximum = 1e308 } = schema
      const near = [0, 1, random.below(1000), random.below(2 ** 32)]
      const inRange = near.filter((value) => value >= minimum && value <= maximum)
      return pick([minimum, maximum, ...inRange], random)
    }
    case 'string':
      return pick(
        texts.filter((text) => new RegExp(schema.pattern ?? '').test(text)),
        random,
      )
    case 'array': {
      const { prefixItems, minItems = 0, maxItems = Infinity } = schema
      const length = Math.min(maxItems, minItems + random.below(4))
      return prefixItems?.map(next) ?? Array.from({ length }, () => next(schema.items))
    }
    case 'object': {
      const { properties, required = [], propertyNames, additionalProperties } = schema
      if (properties === undefined) {
        return { [String(next(propertyNames))]: next(additionalProperties) }
      }
      const present = Object.entries(properties).filter(
        ([name]) => required.includes(name) || random.below(2) === 0,
      )
      return Object.fromEntries(present.map(([name, inner]) => [name, next(inner)]))
    }
    case 'null':
    case undefined:
  }
  return null
}
