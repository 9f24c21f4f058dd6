import type { Clock } from './clock.ts'

/** The structured fields of a log line. */
export type LogFields = { readonly [name: string]: unknown }

/**
 * A structured logger, as an injected dependency. The message is constant text; everything that
 * varies goes into the fields.
 */
export interface Log {
  debug(fields: LogFields, message: string): void
  info(fields: LogFields, message: string): void
  warn(fields: LogFields, message: string): void
  error(fields: LogFields, message: string): void
  /** Returns a logger whose lines name `area` as the component that wrote them. */
  child(area: string): Log
}

/** What nearly every driver is given, so that a test can supply fakes. */
export interface DriverDeps {
  readonly clock: Clock
  readonly log: Log
}

/** A logger that discards everything. */
export const silentLog: Log = {
  debug: () => {},
  info: () => {},
  warn: () => {},
  error: () => {},
  child: () => silentLog,
}
