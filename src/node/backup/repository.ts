// How restic reaches one repository of a target, and the passwords. A manager reaches it directly, and a
// worker through a manager.

import { createHmac, randomBytes } from 'node:crypto'
import { duplexPair, type Duplex } from 'node:stream'
import type { ProgramJob } from '#platform/kernel/sandbox/program-job.ts'
import { untilAborted, withDeadline } from '#platform/runtime/deadline.ts'
import { memoryFile } from '#platform/runtime/memory-file.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { MeshError, type FaultCode } from '#mesh/base/mesh-error.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import {
  certificatesIn,
  parseS3Credentials,
  parseTargetAddress,
  repositoryUrl,
  type S3Address,
  type S3Credentials,
  type SftpAddress,
} from '#model/backup/address.ts'
import { advise, dataRemedies, type Remedy } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { StreamRefusedError, type NodeStreams } from '../streams/node-streams.ts'
import { createPipe, pipeCommand, type ProgramPipe } from '../streams/pipe.ts'
import { isTargetFull, noRoomFault } from './full-target.ts'
import { requireOpenSsh } from './program.ts'
import { SftpFolder } from './sftp-folder.ts'
import { backupFault } from './restic-errors.ts'

/** What a stream to a store or a proxy is for. `repair` first lets a manager rebuild the index. */
export type RepositoryUse = 'read' | 'add' | 'repair'

/** Everything that is needed to use one repository. Never log it. */
export interface Repository {
  /** The target's address; see `parseTargetAddress`. Null on a worker, which only has `connect`. */
  readonly address: string | null
  /** The repository's path below that address. */
  readonly name: string
  /** The repository's own password; see `repositoryPassword`. */
  readonly password: string
  /** The content of the target's secret: S3 credentials, or a private SSH key. */
  readonly secret: string | null
  /** For SFTP: the server's pinned public keys, from `scanHostKeys`. */
  readonly hostKeys?: readonly string[] | undefined
  readonly isReadOnly?: boolean | undefined
  /** The password cannot be guessed, so the repository may get a fast key. */
  readonly isPasswordRandom?: boolean | undefined
  /**
   * Opens a stream to the store of a `node:` target, or to a manager's proxy. `signal` also ends it.
   *
   * @throws MeshError `backup/failed`, `backup/full` or `backup/interrupted`.
   */
  readonly connect?: (use: RepositoryUse, signal: AbortSignal) => Promise<Duplex>
}

/** The name of the stream service of `proxy.ts`. Its parameters are `target`, `folder` and `use`. */
export const proxyService = 'backup-proxy'

/**
 * The name of the stream service of `store.ts`. Its parameters are `repository`, and `adds` for a
 * backup, which can delete nothing. Without a repository, it lists the folders.
 */
export const storeService = 'backup-store'

/**
 * The first digits of the id of every fast key; see `fast-key.ts`. So restic finds that key also in a recovery,
 * which has no catalog. Without such a key, restic tries all keys.
 */
export const fastKeyPrefix = '000'

const storeTimeoutMs = 20_000
/**
 * How long a worker waits for a manager's proxy to accept its stream. Long, because the manager
 * first checks the target, and may create the repository.
 */
export const proxyTimeoutMs = 90_000
export const repairTimeoutMs = 3_600_000

/** What opens the streams to other nodes. */
export type StreamOpener = Pick<NodeStreams, 'open'>

/** Returns what it means for a backup that a stream to a store or a manager could not be opened. */
function faultCodeOf(error: unknown): FaultCode {
  if (!(error instanceof StreamRefusedError) || error.code === 'temporary') {
    return 'backup/interrupted'
  }
  return error.code === 'no-space' || isTargetFull(error) ? 'backup/full' : 'backup/failed'
}

/** Returns the fault for the failure to reach the store of the target at `address`. */
export function storeFault(address: string, error: unknown): MeshError {
  const state = error instanceof StreamRefusedError ? 'is not usable' : 'does not respond'
  const { text: reason, remedy } = toNodeError(error, `the target ${address} ${state}: `)
  return new MeshError({ code: faultCodeOf(error), reason, ...advise(remedy) })
}

/** Builds the `Repository` through which a manager reaches a target directly. */
export function toRepository(access: RepositoryAccess, streams: StreamOpener): Repository {
  const { Address: address, Repository: name, Password: password, Credentials, HostKeys } = access
  const secret = Credentials === undefined ? null : Buffer.from(Credentials, 'base64').toString()
  const { StoreNode, IsReadOnly: isReadOnly, IsPasswordRandom: isPasswordRandom } = access
  const hostKeys = HostKeys?.split('\n')
  const repository = { address, name, password, secret, hostKeys, isReadOnly, isPasswordRandom }
  if (StoreNode === undefined) return repository
  const connect: Repository['connect'] = (use, signal) => {
    const params = { repository: name, ...(use === 'add' && { adds: '1' }) }
    const opening = streams.open(StoreNode, storeService, params, signal)
    return withDeadline(systemClock, storeTimeoutMs, () => opening).catch((error: unknown) => {
      throw storeFault(address, error)
    })
  }
  return { ...repository, connect }
}

/** A folder of a target, as a worker knows it. */
export interface GrantedFolder {
  readonly target: string
  readonly folder: string
  readonly password: string
}

/** Returns a repository that is reached through the first of `managers` that can serve it. */
export function throughManagers(
  { target, folder, password }: GrantedFolder,
  managers: readonly { readonly id: NodeId; readonly name: string }[],
  streams: StreamOpener,
): Repository {
  let ordered = managers
  const connect: Repository['connect'] = async (use, signal) => {
    const refusals: string[] = []
    let isInterrupted = true
    let firstRemedy: Remedy | undefined
    for (const manager of ordered) {
      const attempt = new AbortController()
      const ended = AbortSignal.any([signal, attempt.signal])
      try {
        const opening = streams.open(manager.id, proxyService, { target, folder, use }, ended)
        const timeoutMs = use === 'repair' ? repairTimeoutMs : proxyTimeoutMs
        const stream = await withDeadline(systemClock, timeoutMs, () => opening)
        ordered = [manager, ...ordered.filter((it) => it !== manager)]
        return stream
      } catch (error) {
        attempt.abort()
        signal.throwIfAborted()

        const { text: reason, remedy } = toNodeError(error)
        const isRefusal = error instanceof StreamRefusedError
        const subject = isRefusal ? manager.name : `${manager.name} does not respond`
        refusals.push(`${subject}: ${reason}`)
        firstRemedy ??= remedy

        const code = faultCodeOf(error)
        isInterrupted &&= code === 'backup/interrupted'
        // Every manager reaches the same target.
        if (code === 'backup/full') throw noRoomFault(reason)
      }
    }

    const reason = `no manager gives access to target ${target}: ${refusals.join('; ')}`
    const code = isInterrupted ? 'backup/interrupted' : 'backup/failed'
    throw new MeshError({ code, reason, ...advise(firstRemedy ?? dataRemedies.seeDoctor) })
  }

  return { address: null, name: folder, password, secret: null, connect }
}

/** Returns 160 random bits, as hexadecimal digits in groups that are easy to copy by hand. */
export const newTargetPassword = (): string =>
  Array.from({ length: 5 }, () => randomBytes(4).toString('hex')).join('-')

/**
 * Derives the password of one repository, which reveals neither the target's nor any other.
 * Existing backups and docs/data/backup.md depend on this formula: HMAC-SHA-256 of the name, in hexadecimal.
 */
export const repositoryPassword = (targetPassword: string, name: string): string =>
  createHmac('sha256', targetPassword).update(name).digest('hex')

/**
 * Reads the public keys of an SSH server, as `TYPE BASE64`. They are stored with the target, and later
 * connections accept no others.
 *
 * @throws MeshError `backup/failed` if the server does not respond, or `backup/program-missing`.
 */
export async function scanHostKeys({ host, port }: SftpAddress): Promise<string[]> {
  // AppArmor's profile for ssh-keyscan lets it write to pipes, but not to the sockets that Node gives it.
  const throughPipes = '{ { "$@" | cat >&3; } 2>&1 | cat >&2; } 3>&1'
  const command = [await requireOpenSsh('ssh-keyscan'), '-T', '15', '-p', String(port), host]
  const limits = { timeoutMs: 30_000, maxOutputBytes: 65_536 }
  const { output, errors } = await runProgram('sh', ['-c', throughPipes, 'sh', ...command], limits)
  const keys = hostKeysIn(String(output))
  if (keys.length > 0) return keys

  const problem = `no SSH server responds on ${host}, port ${port} with an RSA, ECDSA or Ed25519 key`
  const said = /^[^#\s].{0,200}/m.exec(errors)?.[0]
  throw backupFault(said === undefined ? problem : `${problem}; ssh-keyscan says: ${said}`)
}

/**
 * Returns the keys in the output of ssh-keyscan that both ssh and rclone know. rclone refuses a whole
 * `known_hosts` for one key of a later type, such as `ssh-mldsa44-ed25519` of OpenSSH 10.6.
 * See `test/findings/rclone-refuses-known-hosts-with-new-key.sh`.
 */
export function hostKeysIn(output: string): string[] {
  const lines = output.matchAll(/^[^#\s]+ ((?:ssh-rsa|ssh-ed25519|ecdsa-sha2-nistp\d+) \S+)/gm)
  return [...lines].map(([, key = '']) => key).toSorted()
}

/** The options and variables of restic for one repository. They are valid until disposal. */
export interface ResticSettings extends AsyncDisposable {
  readonly args: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /** For SFTP: the file with the errors of ssh. restic may exit before it has copied them. */
  readonly sshLog: string | null
  /** What restic needs to reach the repository. */
  readonly job: Omit<ProgramJob, 'access'>
  /**
   * Aborts if the stream to the repository ends before restic does. Null if restic connects by
   * itself.
   */
  readonly cut: AbortSignal | null
  readonly onChannel: ProgramPipe['onChannel'] | undefined
}

/**
 * Prepares one run of restic. Only `env` and files in memory hold passwords and keys.
 *
 * @param isWriting - What the run writes to an SFTP server is flushed.
 * @throws MeshError `backup/failed` for an unusable address or secret, or `backup/program-missing`.
 */
export async function prepareRestic(
  repository: Repository,
  use: RepositoryUse,
  signal?: AbortSignal,
  isWriting = false,
): Promise<ResticSettings> {
  const { name, secret } = repository
  const address = directAddressOf(repository)
  await using files = new AsyncDisposableStack()
  const args: string[] = []
  let sshLog: string | null = null
  let cut: AbortSignal | null = null
  let pipe: ProgramPipe | undefined
  let job: ResticSettings['job'] = { hasNetwork: true }
  const env = {
    RESTIC_PASSWORD: repository.password,
    RESTIC_KEY_HINT: fastKeyPrefix,
    RESTIC_REPOSITORY: address === null ? `rclone:${name}` : repositoryUrl(address, name),
  }

  if (address?.kind === 's3') {
    Object.assign(env, s3VariablesOf(secret))
    const read = await caFilesOf(secret, files)
    args.push(...read.flatMap((path) => ['--cacert', path]))
    job = { ...job, read }
  } else if (address?.kind === 'sftp' && isWriting) {
    sshLog = await memoryFile('', files)
    const server = await connectSftp(address, repository, files, sshLog)
    pipe = createPipe(async () => new SftpFolder(server).attach())
    args.push(...commandOption('sftp.command', pipeCommand))
    job = {}
  } else if (address?.kind === 'sftp') {
    sshLog = await memoryFile('', files)
    const keys = await sshFilesOf(repository, 'target', files)
    const words = await sshCommand(address, keys, sshLog)
    job = { ...job, read: Object.values(keys), write: [sshLog], execute: words.slice(0, 1) }
    args.push(...commandOption('sftp.command', words.map((word) => `'${word}'`).join(' ')))
  } else {
    // It connects before restic starts, because restic would not report the reason of a refusal.
    const stream = await connectTo(repository, use, files, signal)
    pipe = createPipe(() => Promise.resolve(stream))
    args.push(...commandOption('rclone.program', pipeCommand))
    job = {}
    cut = pipe.cut
  }

  const kept = files.move()
  const onChannel = pipe?.onChannel
  return {
    args,
    env,
    sshLog,
    job,
    cut,
    onChannel,
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  }
}

/**
 * Returns the address of the server, or null if the repository is reached by a stream.
 *
 * @throws MeshError `backup/failed` if the address is invalid.
 */
export function directAddressOf({ address: text }: Repository): S3Address | SftpAddress | null {
  const address = text === null ? null : parseTargetAddress(text)
  if (address !== null && 'problem' in address) throw backupFault(address.problem)
  return address?.kind === 'node' ? null : address
}

/**
 * Opens the stream of a repository, which lasts as long as `scope`. `signal` ends only the attempt,
 * because an interrupted restic needs the stream to remove its lock.
 *
 * @throws MeshError `backup/failed`, or the reason of `signal`.
 */
export function connectTo(
  { address, connect }: Repository,
  use: RepositoryUse,
  scope: AsyncDisposableStack,
  signal = new AbortController().signal,
): Promise<Duplex> {
  if (connect === undefined) throw backupFault(`${address} is not a node of this cluster`)
  const closed = scope.adopt(new AbortController(), (it) => it.abort())
  return untilAborted(signal, () => connect(use, closed.signal))
}

/**
 * Returns the variables with the credentials of an S3 server. Without a secret there are none, and a
 * program uses the role of its cloud instance.
 *
 * @throws MeshError `backup/failed` if the secret has no credentials.
 */
export function s3VariablesOf(secret: string | null): S3Credentials {
  const credentials = secret === null ? { variables: {} } : parseS3Credentials(secret)
  if ('problem' in credentials) throw backupFault(credentials.problem)
  return credentials.variables
}

/** Returns the path of a file with the certificates in the secret of an S3 target, if it has any. */
export async function caFilesOf(
  secret: string | null,
  files: AsyncDisposableStack,
): Promise<string[]> {
  const certificates = certificatesIn(secret ?? '')
  return certificates === '' ? [] : [await memoryFile(certificates, files)]
}

/**
 * Returns the paths of the private key, and of a `known_hosts` that pins the server's keys as `alias`.
 *
 * @throws MeshError `backup/failed` without a secret.
 */
export async function sshFilesOf(
  { secret, hostKeys = [] }: Repository,
  alias: string,
  files: AsyncDisposableStack,
): Promise<{ readonly key: string; readonly knownHosts: string }> {
  if (secret === null) throw backupFault('an SFTP target needs a secret with a private SSH key')
  return {
    // OpenSSH rejects a key without a final newline.
    key: await memoryFile(`${secret.replaceAll('\r', '').trim()}\n`, files),
    knownHosts: await memoryFile(hostKeys.map((key) => `${alias} ${key}\n`).join(''), files),
  }
}

/**
 * Returns the daemon's environment variables for proxies and trusted certificates, which also apply
 * to a target.
 */
export function inheritedVariables(): Record<string, string> {
  const entries = Object.entries(process.env).filter(([name]) =>
    /^(?:(?:https?|no)_proxy|SSL_CERT_(?:FILE|DIR))$/i.test(name),
  )
  return Object.fromEntries(entries.map(([name, value = '']) => [name, value]))
}

/**
 * Returns the arguments for an option of restic whose value is a command. restic reads `-o` as a
 * line of CSV, and then splits the value as a shell does.
 */
const commandOption = (option: string, command: string): string[] => [
  '-o',
  `"${option}=${command.replaceAll('"', '""')}"`,
]

/** Connects to the folder of a repository on an SFTP server, for as long as `scope` lasts. */
export const openSftpFolder = async (
  address: SftpAddress,
  repository: Repository,
  scope: AsyncDisposableStack,
): Promise<SftpFolder> =>
  new SftpFolder(
    await connectSftp(address, repository, scope),
    `${address.path}/${repository.name}`,
  )

/**
 * Starts ssh, and returns the stream to the SFTP server, which lasts as long as `scope`.
 *
 * @param log - The file for the errors of ssh.
 */
async function connectSftp(
  address: SftpAddress,
  repository: Repository,
  scope: AsyncDisposableStack,
  log = '/dev/null',
): Promise<Duplex> {
  const keys = await sshFilesOf(repository, 'target', scope)
  const words = await sshCommand(address, keys, log)
  const [ours, theirs] = duplexPair()
  for (const end of [ours, theirs]) end.on('error', () => {})
  const { signal } = scope.adopt(new AbortController(), (it) => it.abort())

  const files = {
    read: Object.values(keys),
    write: log === '/dev/null' ? [] : [log],
    execute: words.slice(0, 1),
  }
  const job = { access: 'none', hasNetwork: true, ...files } as const
  // ssh closes the descriptors that it inherits, so a shell holds the files in memory open.
  const args = ['-c', '"$@"; exit', 'sh', ...words]
  void runProgram('sh', args, { job, input: theirs, output: theirs, signal })
    .catch(() => {})
    .then(() => theirs.end())
  // ssh ends with its input, and the shell passes on no signal.
  scope.defer(() => void ours.end())
  return ours
}

async function sshCommand(
  { user, host, port }: SftpAddress,
  { key, knownHosts }: Awaited<ReturnType<typeof sshFilesOf>>,
  log: string,
): Promise<string[]> {
  const options = {
    IdentityFile: key,
    IdentitiesOnly: 'yes',
    UserKnownHostsFile: knownHosts,
    GlobalKnownHostsFile: '/dev/null',
    HostKeyAlias: 'target',
    StrictHostKeyChecking: 'yes',
    UpdateHostKeys: 'no',
    BatchMode: 'yes',
    ConnectTimeout: '20',
    ServerAliveInterval: '30',
    LogLevel: 'ERROR',
    Port: String(port),
    ...(user !== null && { User: user }),
  }
  const flags = Object.entries(options).map(([key, value]) => `-o${key}=${value}`)
  return [await requireOpenSsh('ssh'), '-F', '/dev/null', '-E', log, ...flags, host, '-s', 'sftp']
}
