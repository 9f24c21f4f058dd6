import { parseArgs } from 'node:util'
import * as z from 'zod'
import type { Engine } from '../src/io/engine.ts'
import { rows, type Row } from './ingress/rows.ts'

export interface Asked {
  /** All of them, when it is empty. */
  readonly names: readonly string[]
  readonly rounds?: number
  readonly seconds?: number
  readonly warmSeconds?: number
  readonly rows: readonly Row[]
  readonly engines: readonly Engine[]
}

const listOf = <Name extends string>(names: readonly Name[]) =>
  z
    .string()
    .transform((list) => list.split(','))
    .pipe(z.array(z.enum(names)))
    .default([...names])
const whole = (most: number) => z.coerce.number().int().min(1).max(most).exactOptional()

const options = z
  .strictObject({
    rounds: whole(100),
    seconds: whole(60),
    'warm-seconds': whole(60),
    rows: listOf(rows.map(({ id }) => id)),
    engines: listOf(['ring', 'net']),
  })
  .transform(({ 'warm-seconds': warmSeconds, rows: ids, ...others }) => ({
    ...others,
    rows: rows.filter(({ id }) => ids.includes(id)),
    ...(warmSeconds !== undefined && { warmSeconds }),
  }))

/** Throws an error whose message says what is wrong with the words of a command line. */
export function parseAsked(words: readonly string[], benches: readonly string[]): Asked {
  const text = { type: 'string' } as const
  const { values, positionals: names } = parseArgs({
    args: [...words],
    allowPositionals: true,
    options: { rounds: text, seconds: text, 'warm-seconds': text, rows: text, engines: text },
  })
  const unknown = names.filter((name) => !benches.includes(name))
  if (unknown.length > 0) throw new Error(`no bench ${unknown.join(', ')}`)
  const parsed = options.safeParse(values)
  if (!parsed.success) throw new Error(z.prettifyError(parsed.error))
  return { names, ...parsed.data }
}

export const usage = (benches: readonly string[]): string =>
  `npm run bench [-- name … [--rounds N] [--seconds N] [--warm-seconds N] [--engines ring,net] [--rows …]]
  names: ${benches.join(', ')}; without one, all of them
  rows of ingress: ${rows.map(({ id }) => id).join(', ')}`
