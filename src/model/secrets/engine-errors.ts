// Hides what an engine's error quotes of a spec. A task's error reaches readers, events and notifications.
import { hiddenValue } from '../labels/shown-labels.ts'

/** Matches the options in the error of a mount, such as those of a CIFS share. The cause follows them. */
const mountOptions = /(?<=, data: ).*(?=: [^:]*$)/s

/** Matches the error for a program whose name is a whole command line, or a shell's `NAME=VALUE`. */
const commandAsProgram =
  /(?<=exec: \\?")(?<program>[^\s"=]+[\s=]).*(?<cause>executable file not found|no such file or directory|permission denied).*/s

/** Returns an engine's error without the options of a mount and the arguments of a command. */
export const hideQuotedSpec = (error: string): string =>
  error
    .replace(mountOptions, hiddenValue)
    .replace(commandAsProgram, `$<program>${hiddenValue}": $<cause>`)
