import type { Random } from './random.ts'

/** The id of a node: 25 lower-case base-36 characters, generated once and never reused. */
export type NodeId = string & { readonly __brand: 'NodeId' }

/**
 * The role of a node in the cluster. Managers replicate the catalog through Raft. Workers only run
 * tasks.
 */
export type NodeRole = 'manager' | 'worker'

const idLength = 25
/**
 * How many characters of an id are made from one call to `Random`. Several, because a call is
 * expensive.
 */
const charsPerCall = 5
const digits = '0123456789abcdefghijklmnopqrstuvwxyz'
const idPattern = /^[0-9a-z]{25}$/

/** Generates a random id of 25 base-36 characters, the form that Swarm gives to every object. */
export function generateId(random: Random): string {
  const codes = Array<number>(idLength).fill(0)
  for (let start = 0; start < idLength; start += charsPerCall) {
    let rest = random.below(36 ** charsPerCall)
    for (let at = start + charsPerCall - 1; at >= start; at--) {
      codes[at] = digits.charCodeAt(rest % 36)
      rest = Math.floor(rest / 36)
    }
  }
  // Concatenation would give a rope, which is slower as the key of a map.
  return String.fromCharCode(...codes)
}

/** Whether `text` has the form of an id. */
export const isId = (text: string): boolean => idPattern.test(text)

/** Casts a string to `NodeId`. The caller has checked it with `isId`, or has generated it. */
export const nodeId = (text: string): NodeId => text as NodeId
