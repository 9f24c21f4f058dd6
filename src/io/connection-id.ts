import type { Conn } from './loop.ts'

/**
 * A connection's number says whose it is: its slot in the low bits and, above them, how often that
 * slot had another owner. To find the slot take its bits: the remainder of a number this large takes
 * many times as long.
 */
const slotSpan = 2 ** 20
/** The kernel gives them back in a signed word; a busy slot has used them all after days. */
const generations = 2 ** 31

export const slotOf = (conn: Conn): number => conn & (slotSpan - 1)

export const generationOf = (conn: Conn): number => Math.floor(conn / slotSpan)

/** For the first owner of a slot. */
export const firstOf = (slot: number): Conn => (slotSpan + slot) as Conn

/** For the next one. */
export function successorOf(conn: Conn): Conn {
  const next = conn + slotSpan
  return next < generations * slotSpan ? (next as Conn) : firstOf(slotOf(conn))
}
