// The product's logger: pino with redaction of secrets, names for ids, and an optional text format.

import { fstatSync } from 'node:fs'
import { pino, type Logger } from 'pino'
import { isId } from '#mesh/base/ids.ts'
import type { Log, LogFields } from '#mesh/base/log.ts'
import type { LogTail } from './log-tail.ts'
import { lineFormatter } from './pretty-line.ts'
import { redact } from './redact.ts'

export interface LoggerOptions {
  readonly format: 'json' | 'pretty'
  readonly level: 'debug' | 'info' | 'warn' | 'error'
  /** The node's name, written as `hostname` in every line. Empty: the field is omitted. */
  readonly name: string
  readonly nameOf?: NameResolver
  /** A buffer of recent lines, which also receives every line, as JSON. */
  readonly tail?: LogTail
}

/** Returns the name of the node, service or task with this id, or undefined if there is none. */
export type NameResolver = (id: string) => string | undefined

/**
 * Creates a log that writes synchronously to standard error, so that the last line before a crash
 * is not lost. Write errors are ignored: a closed pipe loses lines but does not stop the node.
 */
export function createLog(options: LoggerOptions): Log {
  for (const stream of [process.stderr, process.stdout]) {
    if (stream.listenerCount('error', ignore) === 0) stream.on('error', ignore)
  }
  const format = lineFormatter(options.format, isJournalStream())
  const write = (line: string): void => {
    options.tail?.add(line)
    process.stderr.write(format(line))
  }
  const base = options.name === '' ? {} : { hostname: options.name }
  const formatters = { log: (fields: LogFields) => withNames(redact(fields), options.nameOf) }
  // Errors were serialised when they were redacted.
  const serializers = { err: (error: unknown) => error }
  return adapt(pino({ level: options.level, base, formatters, serializers }, { write }))
}

/** Whether standard error is systemd's journal; see `$JOURNAL_STREAM` in systemd.exec(5). */
export function isJournalStream(): boolean {
  const stream = process.env['JOURNAL_STREAM']
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(2, { bigint: true })
  return stream === `${dev}:${ino}`
}

/** Adds `<field>Name` after each field that holds the id of something with a name. */
export function withNames(fields: LogFields, nameOf: NameResolver | undefined): LogFields {
  const named: Record<string, unknown> = {}
  for (const [field, value] of Object.entries(fields)) {
    named[field] = value
    const name = typeof value === 'string' && isId(value) ? nameOf?.(value) : undefined
    if (name !== undefined) named[`${field}Name`] = name
  }
  return named
}

const ignore = (): void => {}

function adapt(logger: Logger): Log {
  return {
    debug: (fields, message) => logger.debug(fields, message),
    info: (fields, message) => logger.info(fields, message),
    warn: (fields, message) => logger.warn(fields, message),
    error: (fields, message) => logger.error(fields, message),
    child: (area) => adapt(logger.child({ area })),
  }
}
