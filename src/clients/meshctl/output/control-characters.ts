// Keeps control characters in files, labels and the errors of tasks away from the terminal.
import { oneLine } from '#mesh/base/mesh-error.ts'
import type { CliIo } from '../session/session.ts'

/** Replaces each control character, except tab and the ends of lines, by an escape such as `\x1b`. */
export const escapeControls = (text: string): string =>
  text.replace(
    /(?!\t|\r?\n)\p{Cc}/gu,
    (control) => `\\x${control.charCodeAt(0).toString(16).padStart(2, '0')}`,
  )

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
