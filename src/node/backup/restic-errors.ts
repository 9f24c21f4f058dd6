// Reads why restic has failed. Only a missing repository may be created, and only that means "no backup", so
// whatever is not recognized exactly is an unknown failure.
import * as z from 'zod'
import { tryParseJson } from '#mesh/base/json.ts'
import { describeFault, isFault, MeshError } from '#mesh/base/mesh-error.ts'
import { isAtLeast } from '#model/backup/programs.ts'
import { advise, type Remedy } from '#model/remedies.ts'
import type { ProgramExit } from '#platform/runtime/run-program.ts'

type Ending = Pick<ProgramExit, 'code' | 'errors'>

/** Each failure with its exit code, the version that added that, and the whole line that earlier ones print. */
const knownFailures = [
  {
    kind: 'no-repository',
    code: 10,
    since: '0.17.0',
    // The texts of S3, of SFTP and of the REST protocol.
    line: /^Fatal: unable to open config file: (?:Stat: The specified (?:key|bucket) does not exist\.?|Lstat: file does not exist|<config\/> does not exist)$/m,
  },
  {
    kind: 'locked',
    code: 11,
    since: '0.17.0',
    line: /^(?:Fatal: )?unable to create lock in backend: repository is already locked /m,
  },
  {
    kind: 'wrong-password',
    code: 12,
    since: '0.17.1',
    line: /^Fatal: wrong password or no key found$/m,
  },
] as const

const maxReasonLength = 400

/** Returns the kind of a failure. The error output counts only in a version without an exit code for it. */
export function classifyFailure(
  { code, errors }: Ending,
  version: string,
): (typeof knownFailures)[number]['kind'] | 'failed' {
  const known = knownFailures.find((it) =>
    isAtLeast(version, it.since) ? code === it.code : code === 1 && it.line.test(errors),
  )
  return known?.kind ?? 'failed'
}

/** Creates the error of an operation that has failed for an expected reason. */
export const backupFault = (reason: string, remedy?: Remedy): MeshError =>
  new MeshError({ code: 'backup/failed', reason, ...advise(remedy) })

/** Creates the error of an operation that was interrupted, and that may be repeated. */
export const interruption = (reason: string): MeshError =>
  new MeshError({ code: 'backup/interrupted', reason })

/** The words of Go's network library and of ssh, and the status of a proxy that has lost its target. */
const interruptionSign =
  /connection (?:reset|lost|timed out)|broken pipe|i\/o timeout|no route to host|network is unreachable|502 Bad Gateway/i

/** Whether the output of restic or rclone shows an interruption. A wrong guess costs some repeats, and hides no failure. */
export const soundsInterrupted = (output: string): boolean => interruptionSign.test(output)

/** Whether an error's text shows that a server is down, also behind a forwarded port, or cannot be found. */
export const soundsUnreachable = (text: string): boolean =>
  /connection refused|no such host|Could not resolve hostname|kex_exchange_identification|handshake failed: EOF/i.test(
    text,
  )

/**
 * Converts the error of a server that is down to an interruption, and returns any other error as it is. Use it
 * once the server has responded, because a wrong address must fail at once.
 */
export const outageAsInterruption = (error: unknown): unknown =>
  isFault(error, 'backup/failed') && soundsUnreachable(describeFault(error))
    ? interruption(describeFault(error))
    : error

/** Whether ssh has ended. restic never connects again, and 0.14 still retries each pack for a minute. */
export const hasLostSftp = (errors: string): boolean =>
  /^\w+\(<.*\) returned error, retrying after .*: connection lost$/m.test(errors)

const configRetry = /^(?:Stat|Load)\(<config\/.*\) returned error, retrying after \S+ (.*)\n/gm

/**
 * Whether restic has twice failed to open the repository. Later versions go on for 15 minutes, also with a
 * refused key (test/findings/restic-retries-refused-key.sh), and the time limit of a caller would hide the reason.
 */
export const cannotOpen = (errors: string): boolean => [...errors.matchAll(configRetry)].length >= 2

/** Whether `restic snapshots` has failed. It only warns if it cannot list or read them, and exits with 0. */
export const isListIncomplete = (output: Buffer, errors: string): boolean =>
  /^could not load snapshots:/m.test(errors) || (!output.includes('{') && errors.trim() !== '')

/**
 * Matches restic's warning about a snapshot that it skips, in the words of 0.14 and of later
 * versions.
 */
const skippedSnapshot = /^(?:could not load snapshot |Ignoring ")([\da-f]{8})[\da-f]*"?: .*$/gm

/** Returns the first 8 digits of each snapshot that `restic snapshots` has left out, with its words for why. */
export const unreadableSnapshots = (errors: string): [id: string, reason: string][] =>
  [...errors.matchAll(skippedSnapshot)].map(([line, id = '']) => [
    id,
    describeErrors({ code: 0, errors: line.replace(/^Ignoring "\w+": /, '') }),
  ])

/** Returns the first 8 digits of the snapshot at which `restic snapshots` has ended, as it does from 0.20 on. */
export const failedSnapshotOf = (error: unknown): string | undefined =>
  isFault(error, 'backup/failed')
    ? /failed to load snapshot ([\da-f]{8})/.exec(describeFault(error))?.[1]
    : undefined

/**
 * Parses an error that restic prints with `--json`, in place of a line of text, to its message. In
 * 0.14, `error` has no message.
 */
const errorLine = z.union([
  z.object({ message: z.string() }).transform(({ message }) => message),
  z.object({ error: z.object({ message: z.string() }) }).transform(({ error }) => error.message),
])

const noise =
  /^(?:\t|github\.com\/|main\.|runtime\.|golang\.org\/|Is there a repository|the `unlock` command|(?:s3|sftp|rclone):\S+$)/

/** Returns the last lines of the error output, without the stack trace that 0.14 prints after some errors. */
export function describeErrors({ errors, code }: Ending): string {
  const lines = errors
    .replaceAll(configRetry, 'unable to open config file: $1\n')
    .split(/[\r\n]+/)
    .flatMap((line) => errorLine.safeParse(tryParseJson(line)).data?.split('\n') ?? line)
    .filter((line) => line.trim() !== '' && !noise.test(line))
  const text = [...new Set(lines)]
    .slice(-4)
    .join('; ')
    .replaceAll(/Fatal: |\p{Cc}/gu, '')
  return text.slice(-maxReasonLength) || (code === null ? 'no response' : `exit code ${code}`)
}

/** What each command of restic does, in the operator's terms. */
const actions: Readonly<Record<string, string>> = {
  backup: 'store the backup',
  cat: 'open the repository',
  check: "verify the repository's data",
  dump: 'read the backup',
  forget: 'remove old backups',
  init: 'create the repository',
  list: 'open the repository',
  ls: "list the backup's files",
  prune: 'remove unused data',
  'rebuild-index': "repair the repository's index",
  restore: 'restore the backup',
  snapshots: 'list the backups',
  stats: 'measure the backup',
  unlock: 'remove stale locks',
}

/** Returns `cannot ACTION` for a command of restic. */
export const explainAction = (command = ''): string =>
  `cannot ${actions[command] ?? 'use the repository'}`

const causeByKind = {
  'no-repository': 'the target does not have the repository',
  locked: 'another run has locked the repository',
  'wrong-password': "the password is not the repository's",
}

/**
 * Plain causes for the error texts of S3 servers, of ssh and of Go's network library. They choose a
 * text, and decide nothing.
 */
const causeBySign: readonly (readonly [RegExp, string])[] = [
  [
    /Access Key Id|signature we calculated|Access Denied|Permission denied \(publickey/,
    'the target refuses the credentials',
  ],
  [/no such host|Could not resolve hostname/, "the target's name does not resolve"],
  [/x509: /, "the target's certificate is not accepted"],
  [/Host key verification failed/, "the target's host key is not the known one"],
  [
    /connection (?:refused|timed out)|no route to host|network is unreachable|i\/o timeout/i,
    'the target cannot be reached',
  ],
]

/**
 * Returns `cannot ACTION[ because CAUSE]; restic: DETAIL`. A notification has only the part before the
 * semicolon, so that holds nothing but plain words.
 */
export function explainFailure(
  command: string | undefined,
  kind: ReturnType<typeof classifyFailure>,
  detail: string,
): string {
  const cause =
    kind === 'failed' ? causeBySign.find(([sign]) => sign.test(detail))?.[1] : causeByKind[kind]
  return `${explainAction(command)}${cause === undefined ? '' : ` because ${cause}`}; restic: ${detail}`
}
