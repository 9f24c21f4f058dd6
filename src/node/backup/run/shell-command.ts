// Runs the commands of `mesh.backup.dump` and `mesh.backup.verify` in an image's shell.
import { dataRemedies, type Remedy } from '#model/remedies.ts'

/** The exit code of a shell whose command was ended by SIGPIPE. */
const brokenPipeCode = 141

/**
 * Runs its argument with `pipefail`, so that `pg_dumpall | gzip` fails if its first command does. The dash
 * of Debian 12 and Ubuntu lacks that option, so bash takes its place if the image has it.
 */
const shellScript = `
if (set -o pipefail) 2>/dev/null; then exec /bin/sh -c "set -o pipefail; $1"; fi
if command -v bash >/dev/null 2>&1; then exec bash --posix -O xpg_echo -o pipefail -c "$1"; fi
exec /bin/sh -c "$1"`

/** Returns the words that run a label's command. */
export const shellCommand = (command: string): string[] => [
  '/bin/sh',
  '-c',
  shellScript,
  'sh',
  command,
]

/** Returns the remedy for such a command's exit code, if one is known. */
export const remedyForExit = (code: number): Remedy | undefined =>
  code === brokenPipeCode ? dataRemedies.readAllInput : undefined
