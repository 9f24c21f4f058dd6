// Keeps control characters in files, labels and the errors of tasks away from the terminal.
import { oneLine } from '#mesh/base/mesh-error.ts'
import type { CliIo } from '../session/session.ts'

const escapeOf = (control: string): string =>
  `\\x${control.charCodeAt(0).toString(16).padStart(2, '0')}`

/** Replaces each control character, except tab and the ends of lines, by an escape such as `\x1b`. */
export const escapeControls = (text: string): string =>
  text.replace(/(?!\t|\r?\n)\p{Cc}/gu, escapeOf)

/** Replaces every control character, for a line that may name a path. A path can hold any of them. */
export const escapeLine = (text: string): string => text.replace(/\p{Cc}/gu, escapeOf)

const joinWarning = (text: string): string =>
  text.startsWith('warning: ') ? `${oneLine(text.trimEnd())}\n` : text

/**
 * Wraps `io` so that it escapes control characters in all messages, and in the output if that goes
 * to a terminal. A pipe gets the exact data. A warning takes one line.
 */
export const withEscapedControls = (io: CliIo): CliIo => ({
  ...io,
  out: (text, mode) => io.out(mode === 'raw' || !io.isTerminal ? text : escapeControls(text)),
  err: (text, mode) => io.err(mode === 'raw' ? text : escapeControls(joinWarning(text))),
  readLine: (prompt) => io.readLine(escapeControls(prompt)),
})
