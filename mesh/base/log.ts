export type LogFields = { readonly [name: string]: unknown }

/** Structured logging as a dependency: facts first, then a message that never contains them. */
export interface Log {
  debug(facts: LogFields, message: string): void
  info(facts: LogFields, message: string): void
  warn(facts: LogFields, message: string): void
  error(facts: LogFields, message: string): void
  /** A log whose lines carry `area` as the part of the program that speaks. */
  child(area: string): Log
}

export const silentLog: Log = {
  debug: () => {},
  info: () => {},
  warn: () => {},
  error: () => {},
  child: () => silentLog,
}
