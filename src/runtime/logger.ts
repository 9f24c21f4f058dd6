import { pino, type Logger } from 'pino'
import { isId } from '../../mesh/base/ids.ts'
import type { Log, LogFields } from '../../mesh/base/log.ts'
import { prettyLine } from './pretty-line.ts'
import { redactFacts } from './redact.ts'

export interface LogOptions {
  readonly format: 'json' | 'pretty'
  readonly level: 'debug' | 'info' | 'warn' | 'error'
  /** Names the node in every line when several share a terminal; empty otherwise. */
  readonly name: string
  readonly nameOf?: NameOf
}

/** The name of the node, service or task that has this id; undefined for any other text. */
export type NameOf = (id: string) => string | undefined

/**
 * Logs to standard error, synchronously: the line before a crash is the one that matters. A reader
 * that goes away costs the lines, never the node.
 */
export function createLog(options: LogOptions): Log {
  for (const stream of [process.stderr, process.stdout]) {
    if (stream.listenerCount('error', ignore) === 0) stream.on('error', ignore)
  }
  const write = (line: string): void => {
    process.stderr.write(options.format === 'json' ? line : prettyLine(line))
  }
  const base = options.name === '' ? {} : { hostname: options.name }
  const formatters = { log: (facts: LogFields) => withNames(redactFacts(facts), options.nameOf) }
  // Errors were serialised when they were redacted.
  const serializers = { err: (error: unknown) => error }
  return adapt(pino({ level: options.level, base, formatters, serializers }, { write }))
}

/** Adds `<field>Name` after each field that holds the id of something with a name. */
export function withNames(facts: LogFields, nameOf: NameOf | undefined): LogFields {
  const named: Record<string, unknown> = {}
  for (const [field, value] of Object.entries(facts)) {
    named[field] = value
    const name = typeof value === 'string' && isId(value) ? nameOf?.(value) : undefined
    if (name !== undefined) named[`${field}Name`] = name
  }
  return named
}

const ignore = (): void => {}

function adapt(logger: Logger): Log {
  return {
    debug: (facts, message) => logger.debug(facts, message),
    info: (facts, message) => logger.info(facts, message),
    warn: (facts, message) => logger.warn(facts, message),
    error: (facts, message) => logger.error(facts, message),
    child: (area) => adapt(logger.child({ area })),
  }
}
