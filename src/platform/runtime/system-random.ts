import { randomInt } from 'node:crypto'
import type { Random } from '#mesh/base/random.ts'

/**
 * The real random source. It is cryptographically strong, because ids, tokens and nonces come from
 * it.
 */
export const systemRandom: Random = { below: (bound) => randomInt(bound) }
