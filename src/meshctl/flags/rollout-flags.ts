import type { UpdateConfig } from '../../model/docker.ts'
import { invalidValue } from '../command-error.ts'
import { valueFlag, type FlagParser, type FlagSpec } from './flag-specs.ts'
import { oneOf, parseCount, parseDurationNs } from './value-parsers.ts'

/** Docker's defaults, which its CLI fills in as soon as one of these flags is given. */
const rolloutDefaults: UpdateConfig = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5e9,
  MaxFailureRatio: 0,
  Order: 'stop-first',
}

interface RolloutKind {
  readonly name: 'update' | 'rollback'
  readonly key: string
  readonly participle: string
  readonly actions: readonly string[]
}

/** Defines the `--update-*` or the `--rollback-*` flags. */
function rolloutFlagsFor({ name, key, participle, actions }: RolloutKind): readonly FlagSpec[] {
  const parent = { path: [key], defaults: rolloutDefaults }
  const flag = (flags: string, help: string, field: string, parse: FlagParser<unknown>): FlagSpec =>
    valueFlag(`--${name}-${flags}`, help, { path: [key, field], parse, parent })
  return [
    flag(
      'parallelism <count>',
      `Number of tasks ${participle} at a time, or 0 for all (default 1)`,
      'Parallelism',
      parseCount,
    ),
    flag(
      'delay <duration>',
      `Pause between the steps of the ${name} (default 0s)`,
      'Delay',
      parseDurationNs,
    ),
    flag(
      'monitor <duration>',
      `Time to watch each ${participle} task for failure (default 5s)`,
      'Monitor',
      parseDurationNs,
    ),
    flag(
      'failure-action <action>',
      `What to do if the ${name} fails: ${actions.join(', ')} (default pause)`,
      'FailureAction',
      (flag, text) => oneOf(flag, text, actions),
    ),
    flag(
      'max-failure-ratio <ratio>',
      `Fraction of tasks that may fail during the ${name}, from 0 to 1 (default 0)`,
      'MaxFailureRatio',
      parseRatio,
    ),
    flag(
      'order <order>',
      `Order within each ${name} step: stop-first or start-first (default stop-first)`,
      'Order',
      (flag, text) => oneOf(flag, text, ['stop-first', 'start-first']),
    ),
  ]
}

/** The flags that control how tasks are replaced in an update and in a rollback. */
export const rolloutFlags: readonly FlagSpec[] = [
  ...rolloutFlagsFor({
    name: 'update',
    key: 'UpdateConfig',
    participle: 'updated',
    actions: ['pause', 'continue', 'rollback'],
  }),
  ...rolloutFlagsFor({
    name: 'rollback',
    key: 'RollbackConfig',
    participle: 'rolled back',
    actions: ['pause', 'continue'],
  }),
]

function parseRatio(flag: string, text: string): number {
  const number = Number(text)
  if (/^\d*\.?\d+$/.test(text) && number <= 1) return number
  throw invalidValue(flag, text, 'use a number from 0 to 1')
}
